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
    state: State,
}

#[derive(Debug)]
enum State {
    /// The directory holds no log yet.
    Missing,
    /// Creating the log failed, so the state on disk is unknown.
    Failed,
    Open(Box<Wal>),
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
            state: State::Missing,
        };
        if !exists(&*disk, dir)? {
            return Ok((writer, None, Vec::new()));
        }
        let (wal, image, notes) = Wal::open_at(disk, dir, settings, snapshot)?;
        writer.state = State::Open(Box::new(wal));
        Ok((writer, Some(image), notes))
    }

    /// Records a local snapshot. On return, the record and all earlier writes are durable.
    ///
    /// # Errors
    ///
    /// If the log is not created yet, the disk fails, or an earlier operation has failed.
    pub fn record_snapshot(&mut self, mark: &SnapshotMark) -> Result<(), WalError> {
        match &mut self.state {
            State::Open(wal) => wal.record_snapshot(mark),
            State::Failed => Err(WalError::Failed),
            State::Missing => Err(WalError::NotCreated { number: 0 }),
        }
    }

    /// Appends a write, volatile until `commit`. `LogWrite::Create` comes first on a new member and
    /// never again.
    ///
    /// # Errors
    ///
    /// If `LogWrite::Create` comes out of turn, the disk fails, or an earlier operation has failed.
    pub fn append(&mut self, number: LogNumber, write: &LogWrite) -> Result<(), WalError> {
        match (&mut self.state, write) {
            (State::Open(wal), _) => wal.append(number, write),
            (State::Failed, _) => Err(WalError::Failed),
            (State::Missing, LogWrite::Create { metadata, entries, hard_state }) => {
                // This state remains if the creation fails.
                self.state = State::Failed;
                let mut wal = Wal::create_with(
                    Arc::clone(&self.disk),
                    &self.dir,
                    self.settings,
                    metadata.clone(),
                    entries,
                    *hard_state,
                )?;
                wal.appended = number;
                self.state = State::Open(Box::new(wal));
                Ok(())
            }
            (State::Missing, _) => Err(WalError::NotCreated { number: number.0 }),
        }
    }

    /// Makes everything appended durable with one sync, unless no write requires it. The receipt
    /// covers all writes appended since the writer was opened, if any.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn commit(&mut self) -> Result<LogReceipt, WalError> {
        match &mut self.state {
            State::Open(wal) => wal.commit(),
            State::Failed => Err(WalError::Failed),
            // Writes are numbered from 1, so this receipt covers none.
            State::Missing => Ok(LogReceipt::new(LogNumber(0))),
        }
    }

    /// Syncs everything appended, including commit indexes, and closes the log.
    ///
    /// # Errors
    ///
    /// If the sync fails, or an earlier operation on the log has failed.
    pub fn close(mut self) -> Result<LogReceipt, WalError> {
        match self.state {
            State::Open(wal) => wal.close(),
            State::Failed | State::Missing => self.commit(),
        }
    }

    /// Takes the log lines produced since the last call.
    pub fn take_lines(&mut self) -> Vec<LogLine> {
        self.wal().map(Wal::take_lines).unwrap_or_default()
    }

    /// The log, once it has been created.
    pub fn wal(&mut self) -> Option<&mut Wal> {
        match &mut self.state {
            State::Open(wal) => Some(wal.as_mut()),
            State::Failed | State::Missing => None,
        }
    }
}
