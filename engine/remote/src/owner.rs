//! The tokens that say which copy of a cluster may change its objects (ADR 43).
//!
//! A token object is named after its first token, and holds that one or a later one. A controller
//! replaces only an object that it has created, and none after a failed write. So a late write cannot
//! replace the token of another controller.

use futures_util::future::join_all;
use highwater_runtime::{ObjectError, ObjectErrorKind, ObjectFuture};
use highwater_types::StoreToken;

use crate::ClusterStore;

/// The token objects of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredTokens {
    /// The greatest token; the default without objects.
    pub greatest: StoreToken,
    /// The name of the object that holds it.
    pub holder: StoreToken,
    /// The names of all other objects.
    pub others: Vec<StoreToken>,
}

impl ClusterStore {
    /// The names of the token objects, ascending.
    pub async fn token_names(&self) -> Result<Vec<StoreToken>, ObjectError> {
        let parse = |name: &String| {
            let (generation, nonce) = name.split_once('-')?;
            Some(StoreToken {
                generation: generation.parse().ok()?,
                nonce: u64::from_str_radix(nonce, 16).ok()?,
            })
        };
        let names = self.objects().list(&self.key("owner")).await?;
        let mut tokens = Vec::from_iter(names.iter().filter_map(parse));
        tokens.sort_unstable();
        Ok(tokens)
    }

    /// Reads all token objects.
    pub async fn tokens(&self) -> Result<StoredTokens, ObjectError> {
        let mut names = self.token_names().await?;
        loop {
            let contents = join_all(names.iter().map(|name| self.read_token(*name))).await;
            let contents: Vec<_> = contents.into_iter().collect::<Result<_, _>>()?;
            if contents.contains(&None) {
                // An object is deleted only after a greater token was written.
                let listed = self.token_names().await?;
                if listed != names {
                    names = listed;
                    continue;
                }
            }
            let tokens =
                (contents.iter().zip(&names)).map(|(it, name)| (it.unwrap_or(*name), *name));
            let (greatest, holder) = tokens.max().unwrap_or_default();
            names.retain(|name| *name != holder);
            return Ok(StoredTokens {
                greatest,
                holder,
                others: names,
            });
        }
    }

    /// Returns `None` if the object is missing. Of a corrupt one, only the name is known.
    async fn read_token(&self, name: StoreToken) -> Result<Option<StoreToken>, ObjectError> {
        match self.read::<StoreToken>(&path_of(name)).await {
            Ok(token) => Ok(Some(token.max(name))),
            Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(None),
            Err(error) if error.kind == ObjectErrorKind::Corrupt => Ok(Some(name)),
            Err(error) => Err(error),
        }
    }

    /// Adds an object for `token`.
    pub fn write_token(&self, token: StoreToken) -> ObjectFuture<()> {
        self.replace_token(token, token)
    }

    /// Replaces the content of the object `name` with the greater `token`.
    pub fn replace_token(&self, name: StoreToken, token: StoreToken) -> ObjectFuture<()> {
        self.write(&path_of(name), &token)
    }

    /// Deletes the object `name`, if it exists.
    pub fn delete_token(&self, name: StoreToken) -> ObjectFuture<()> {
        self.objects().delete(&self.key(&path_of(name)))
    }
}

fn path_of(name: StoreToken) -> String {
    format!("owner/{}-{:016x}", name.generation, name.nonce)
}
