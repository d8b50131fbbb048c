//! Reads all sources of a broker's static settings, for `start`, `config check` and `restore`.

use std::path::Path;

use highwater_metadata::StaticSettings;

use crate::kafka_settings::{self, Context, Report, properties};
use crate::settings_environment;
use crate::settings_file::{self, FileError, LocatedSetting};

/// The file of the packaged service.
pub const SERVICE_SETTINGS: &str = "/etc/highwater/highwater.toml";

/// The settings of each source, not validated. Each source overrides those declared before it.
pub struct Sources {
    /// The TOML file.
    pub file: Vec<LocatedSetting>,
    /// The properties file and the `KAFKA_*` variables, translated.
    pub kafka: Vec<LocatedSetting>,
    /// The `HIGHWATER_*` variables.
    pub environment: Vec<LocatedSetting>,
    /// The options `-c KEY=VALUE`.
    options: Vec<LocatedSetting>,
    /// The other flags.
    pub flags: Vec<LocatedSetting>,
    /// What became of each of Kafka's settings.
    pub report: Report,
}

impl Sources {
    /// Reads the file at `path` and the environment. `is_local_cluster` is true with `--nodes`.
    ///
    /// # Errors
    /// One line for each problem that the operator must correct.
    pub fn read(
        path: Option<&Path>,
        options: &[(String, String)],
        flags: Vec<LocatedSetting>,
        is_local_cluster: bool,
    ) -> Result<Self, String> {
        let read = |path: &Path| {
            if (path.extension()).is_some_and(|end| end.eq_ignore_ascii_case("properties")) {
                properties::read(path).map(|entries| (Vec::new(), entries))
            } else {
                settings_file::read_located(path).map(|entries| (entries, Vec::new()))
            }
        };
        let entries = path
            .map(read)
            .transpose()
            .map_err(|error| error.to_string());
        let (file, properties) = entries?.unwrap_or_default();
        let variables = settings_environment::variables();
        let environment = settings_environment::read(&variables)?;
        let options = options.iter();
        let options = options.map(|(key, value)| settings_file::from_flag(key, value));
        let options: Vec<LocatedSetting> = options.collect();
        let context = Context {
            below: &file,
            above: &[&environment[..], &options, &flags].concat(),
            is_local_cluster,
        };
        let translated = kafka_settings::translate(properties, &variables, context);
        let (kafka, report) = translated.map_err(|lines| lines.join("\n"))?;
        Ok(Self {
            file,
            kafka,
            environment,
            options,
            flags,
            report,
        })
    }

    /// Like [`Sources::read`] and [`Sources::check`], for a command without flags that are settings.
    ///
    /// # Errors
    /// One line for each problem that the operator must correct.
    pub fn read_checked(
        path: Option<&Path>,
        options: &[(String, String)],
    ) -> Result<(Self, StaticSettings), String> {
        let sources = Self::read(path, options, Vec::new(), false)?;
        let settings = sources.check().map_err(|errors| {
            let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
            lines.join("\n")
        })?;
        Ok((sources, settings))
    }

    /// Validates and merges the sources.
    ///
    /// # Errors
    /// Every invalid setting, with its origin.
    pub fn check(&self) -> Result<StaticSettings, Vec<FileError>> {
        let levels = [
            &self.file,
            &self.kafka,
            &self.environment,
            &self.options,
            &self.flags,
        ];
        settings_file::check(&levels.map(Vec::clone))
    }
}
