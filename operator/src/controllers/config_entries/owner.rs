//! Ownership of a config entry.

/// The creator of an entry.
#[derive(Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// A custom resource in this cluster created the entry. Holds the resource's
    /// `Object::resource` identifier.
    Object(&'a str),
    /// A custom resource created the entry, in a cluster that had this cluster's former name.
    Former(&'a str),
    /// The operator of another datacenter created the entry. Holds that datacenter's name.
    OtherDatacenter(&'a str),
    /// Another cluster, or a client other than the operator, created the entry.
    Elsewhere,
}

impl<'a> Owner<'a> {
    /// Returns the object that created the entry, or `None` if it was created elsewhere.
    pub fn object(&self) -> Option<&'a str> {
        match self {
            Self::Object(resource) | Self::Former(resource) => Some(resource),
            Self::OtherDatacenter(_) | Self::Elsewhere => None,
        }
    }
}
