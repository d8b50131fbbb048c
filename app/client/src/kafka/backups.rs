//! Backups, which only Highwater serves.

use highwater_protocol_admin::{
    BackupStatus, CreateBackup, DeleteBackup, DescribeBackup, ListBackups, VerifyBackup,
};
use highwater_protocol_peer::Request;
use highwater_types::{VerifyCursor, VerifyStep};

use super::{Client, ClientError};

impl Client {
    /// Starts a backup, and returns its id; `None` while another one is running.
    ///
    /// # Errors
    /// See [`ClientError`]; it may have started all the same.
    pub fn create_backup(&mut self, is_full: bool) -> Result<Option<u64>, ClientError> {
        self.call_admin(None, &CreateBackup { is_full }, "start a backup")
    }

    /// The running backup and the last one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn backup_status(&mut self) -> Result<BackupStatus, ClientError> {
        self.call_admin(None, &DescribeBackup {}, "describe the backups")
    }

    /// The complete backups: see [`ListBackups`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn backups(&mut self) -> Result<<ListBackups as Request>::Response, ClientError> {
        self.call_admin(None, &ListBackups {}, "list the backups")
    }

    /// Has a broker check the next objects of a backup.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn verify_backup(
        &mut self,
        id: u64,
        cursor: VerifyCursor,
    ) -> Result<VerifyStep, ClientError> {
        self.call_admin(None, &VerifyBackup { id, cursor }, "verify the backup")
    }

    /// Deletes or cancels a backup. Returns whether the last attempt found it.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be deleted all the same.
    pub fn delete_backup(&mut self, id: u64) -> Result<bool, ClientError> {
        self.call_admin(None, &DeleteBackup { id }, "delete the backup")
    }
}
