//! Embeds half of a pod's UID in the serial numbers of its certificates.
//!
//! A single record can then revoke all certificates of a pod, so servers need no list of them.

use serde::{Deserialize, Serialize};

/// Length of a serial number with a [holder](crate::holder), the maximum that RFC 5280 §4.1.2.2
/// allows. All other leaf certificates have shorter serial numbers.
const SERIAL_BYTES: usize = 20;
/// The random part of a serial number.
pub type Random = [u8; 11];

/// Identifies a pod by the first eight bytes of its UID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PodId(pub u64);

impl PodId {
    /// Derives the ID from a pod's UID. Returns `None` if `uid` does not start like a UUID.
    pub fn of_uid(uid: &str) -> Option<Self> {
        let digits = [uid.get(..8)?, uid.get(9..13)?, uid.get(14..18)?].concat();
        u64::from_str_radix(&digits, 16).ok().map(Self)
    }

    /// Returns the start of the pod's UID, which is enough for [`Self::of_uid`].
    pub fn uid_prefix(self) -> String {
        format!("{:08x}-{:04x}-{:04x}", self.0 >> 32, (self.0 >> 16) & 0xffff, self.0 & 0xffff)
    }

    /// Builds a certificate serial number for this pod.
    pub fn serial(self, random: Random) -> [u8; SERIAL_BYTES] {
        let mut serial = [1; SERIAL_BYTES];
        serial[1..9].copy_from_slice(&self.0.to_be_bytes());
        serial[9..].copy_from_slice(&random);
        serial
    }

    /// Extracts the pod ID from a serial number. Returns `None` for a certificate of another kind.
    pub fn of_serial(serial: &[u8]) -> Option<Self> {
        match serial.split_first_chunk::<9>() {
            Some(([1, pod @ ..], random)) if random.len() == size_of::<Random>() => {
                Some(Self(u64::from_be_bytes(*pod)))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_id_round_trips_through_serial_number() {
        let pod = PodId::of_uid("0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11").unwrap();
        assert_eq!(pod, PodId(0x0d1b_2ad7_8e6e_4a3c));
        assert_eq!(PodId::of_uid(&pod.uid_prefix()), Some(pod));
        let serial = pod.serial([0xff; 11]);
        assert_eq!(PodId::of_serial(&serial), Some(pod));
        assert_eq!(PodId::of_serial(&serial[..16]), None, "serial of a non-Kubernetes service");
        assert_eq!(PodId::of_serial(&[2; SERIAL_BYTES]), None);
        for uid in ["", "u-1", "0d1b2ad7-8e6e-4a3", "zd1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11"] {
            assert_eq!(PodId::of_uid(uid), None, "{uid:?}");
        }
    }
}
