//! A reader or writer that takes length and checksum of what passes, for files that are never in
//! memory as a whole.

use std::io::{self, Read, Write};

/// A checksum or hash that is computed in parts.
pub trait Checksum {
    /// Adds the next bytes.
    fn update(&mut self, bytes: &[u8]);
}

impl Checksum for crc32fast::Hasher {
    fn update(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }
}

/// The reader or writer `T`, whose bytes also go into the checksum `C`.
#[derive(Debug)]
pub struct Summed<T, C> {
    inner: T,
    length: u64,
    checksum: C,
}

impl<T, C: Checksum> Summed<T, C> {
    /// Starts at the present position of `inner`.
    pub fn new(inner: T, checksum: C) -> Self {
        Self { inner, length: 0, checksum }
    }

    /// Returns the number of bytes that have passed, and their checksum.
    pub fn finish(self) -> (u64, C) {
        (self.length, self.checksum)
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.length += bytes.len() as u64;
        self.checksum.update(bytes);
        bytes.len()
    }
}

impl<R: Read, C: Checksum> Read for Summed<R, C> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        Ok(self.add(&buffer[..count]))
    }
}

impl<W: Write, C: Checksum> Write for Summed<W, C> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        Ok(self.add(&bytes[..count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
