//! A log writer whose directory may not exist yet: a new member's first write creates it.

use std::sync::Arc;

use super::open::newest;
use super::{Wal, WalError, WalSettings, exists};
use crate::message::SnapshotMark;
use crate::report::LogLine;
use crate::storage::disk::{Disk, Path};
use crate::storage::log::{LogImage, LogNumber, LogReceipt, LogWrite};

/// Performs a member's log writes in order.
#[derive(Debug)]
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    dir: String,
    settings: WalSettings,
    wal: Option<Wal>,
    /// Creating the log failed, so the on-disk state is unknown.
    has_failed: bool,
}

impl LogWriter {
    /// Opens the log in `dir`, if there is one. Also returns its content, and warnings about
    /// ignored files and repairs.
    ///
    /// # Errors
    ///
    /// If a segment is missing, locked or unreadable, or has damage other than a torn tail.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
    ) -> Result<(LogWriter, Option<LogImage>, Vec<String>), WalError> {
        let newest =
            if exists(&*disk, dir)? { newest(&*disk, dir)? } else { SnapshotMark::default() };
        LogWriter::open_at(disk, dir, settings, &newest)
    }

    /// Like `open`, but starts from the given snapshot.
    ///
    /// # Errors
    ///
    /// If the log lacks the snapshot, or a segment is missing, locked or unreadable, or has damage
    /// other than a torn tail.
    pub fn open_at(
        disk: Arc<dyn Disk>,
        dir: &Path,
        settings: WalSettings,
        snapshot: &SnapshotMark,
    ) -> Result<(LogWriter, Option<LogImage>, Vec<String>), WalError> {
        let mut writer = LogWriter {
            disk: Arc::clone(&disk),
            dir: dir.to_owned(),
            settings,
            wal: None,
            has_failed: false,
        };
        if !exists(&*disk, dir)? {
            return Ok((writer, None, Vec::new()));
        }
        let (wal, image, notes) = Wal::open_at(disk, dir, settings, snapshot)?;
        writer.wal = Some(wal);
        Ok((writer, Some(image), notes))
    }

    /// Records a local snapshot. On return, the record and all earlier writes are durable.
    ///
    /// # Errors
    ///
    /// If the log is not created yet, the disk fails, or an earlier operation has failed.
    pub fn record(&mut self, mark: &SnapshotMark) -> Result<(), WalError> {
        match &mut self.wal {
            _ if self.has_failed => Err(WalError::Failed),
            Some(wal) => wal.record(mark),
            None => Err(WalError::NotCreated { number: 0 }),
        }
    }

    /// Appends a write, volatile until `commit`. `LogWrite::Create` comes first on a new member and
    /// never again.
    ///
    /// # Errors
    ///
    /// If `LogWrite::Create` comes out of turn, the disk fails, or an earlier operation has failed.
    pub fn append(&mut self, number: LogNumber, write: &LogWrite) -> Result<(), WalError> {
        if self.has_failed {
            return Err(WalError::Failed);
        }
        match (&mut self.wal, write) {
            (Some(wal), write) => wal.append(number, write),
            (None, LogWrite::Create { metadata, entries, hard_state }) => {
                let created = Wal::create_with(
                    Arc::clone(&self.disk),
                    &self.dir,
                    self.settings,
                    metadata.clone(),
                    entries,
                    *hard_state,
                );
                self.has_failed = created.is_err();
                let mut wal = created?;
                wal.appended = number;
                self.wal = Some(wal);
                Ok(())
            }
            (None, _) => Err(WalError::NotCreated { number: number.0 }),
        }
    }

    /// Makes everything appended durable with one sync, unless no write requires it. The receipt
    /// covers all writes appended since the writer was opened, if any.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn commit(&mut self) -> Result<LogReceipt, WalError> {
        match &mut self.wal {
            _ if self.has_failed => Err(WalError::Failed),
            Some(wal) => wal.commit(),
            None => Ok(LogReceipt::new(LogNumber(0))),
        }
    }

    /// Syncs everything appended, including commit indexes, and closes the log.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn close(mut self) -> Result<LogReceipt, WalError> {
        match self.wal.take() {
            Some(wal) if !self.has_failed => wal.close(),
            _ => self.commit(),
        }
    }

    /// Takes the log lines produced since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        self.wal.as_mut().map(Wal::take_lines).unwrap_or_default()
    }

    /// The log, once it has been created.
    pub fn wal(&mut self) -> Option<&mut Wal> {
        self.wal.as_mut()
    }
}
