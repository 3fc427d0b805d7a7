//! Auto-join entries of `retry_join`, such as `provider=aws tag_key=role tag_value=server`.
//!
//! Source: the arguments of go-discover's providers.
//!
//! INVARIANT: errors, warnings, `Display` and `Debug` never show an entry's secrets.

mod arguments;

use std::{collections::BTreeMap, fmt};

pub use arguments::parse_arguments;

use crate::Secret;

/// Returns whether a `retry_join` entry names a discovery provider instead of a host.
pub fn is_auto_join(entry: &str) -> bool {
    entry.contains("provider=")
}

/// A parsed auto-join entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutoJoin {
    pub provider: Provider,
    /// One message for each argument that has no effect.
    pub warnings: Vec<String>,
}

/// Where the agents to join are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Provider {
    Kubernetes(PodQuery),
    Cloud(Box<CloudQuery>),
}

/// The arguments of `provider=k8s`. Absent arguments are empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodQuery {
    pub namespace: String,
    pub label_selector: String,
    pub field_selector: String,
    pub host_network: bool,
}

/// Selects instances of a cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloudQuery {
    Aws(AwsQuery),
    Gce(GceQuery),
    Azure(AzureQuery),
}

/// The arguments of `provider=aws`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsQuery {
    pub region: Option<String>,
    pub tag_key: String,
    pub tag_value: String,
    pub service: AwsService,
    /// The access key ID and the secret access key.
    pub access_key: Option<(Secret, Secret)>,
    pub session_token: Option<Secret>,
    /// A secret because a URL may contain a password.
    pub endpoint: Option<Secret>,
}

/// The AWS service that runs the agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AwsService {
    Ec2(AwsAddressType),
    Ecs { cluster: Option<String>, family: Option<String> },
}

/// The address of an EC2 instance that is joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwsAddressType {
    PrivateV4,
    PublicV4,
    PublicV6,
}

/// The arguments of `provider=gce`. At least one of `network_tag` and `label` is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GceQuery {
    pub project: Option<String>,
    /// An RE2 expression, which the Compute Engine API evaluates.
    pub zone_pattern: Option<String>,
    pub network_tag: Option<String>,
    /// The key and value of a label.
    pub label: Option<(String, String)>,
    pub credentials_file: Option<String>,
}

/// The arguments of `provider=azure`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AzureQuery {
    pub interfaces: AzureInterfaces,
    pub subscription_id: Option<String>,
    pub tenant_id: Option<String>,
    pub client_id: Option<String>,
    pub client_secret: Option<Secret>,
}

/// Selects Azure network interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AzureInterfaces {
    Tagged { name: String, value: String },
    ScaleSet { resource_group: String, name: String },
}

impl AutoJoin {
    /// Parses an entry for which [`is_auto_join`] is true.
    ///
    /// # Errors
    /// Returns the reason why the entry cannot find any agent.
    pub fn parse(entry: &str) -> Result<Self, String> {
        let mut arguments = Arguments { unread: parse_arguments(entry)?, warnings: Vec::new() };
        let cloud = |query| Provider::Cloud(Box::new(query));
        let provider = match arguments.take("provider").unwrap_or_default().as_str() {
            "k8s" => Provider::Kubernetes(arguments.pod_query()),
            "aws" => cloud(CloudQuery::Aws(arguments.aws_query()?)),
            "gce" => cloud(CloudQuery::Gce(arguments.gce_query()?)),
            "azure" => cloud(CloudQuery::Azure(arguments.azure_query()?)),
            other => {
                return Err(format!(
                    "provider {} is not supported; use aws, azure, gce, k8s, a DNS name or an \
                     address",
                    quote_name(other)
                ));
            }
        };
        let Arguments { unread, mut warnings } = arguments;
        let unused = |key: &String| format!("argument {} has no effect", quote_name(key));
        warnings.extend(unread.keys().map(unused));
        Ok(Self { provider, warnings })
    }
}

/// Quotes a key or provider name, unless it looks like a misplaced secret.
fn quote_name(name: &str) -> String {
    let is_name_byte = |byte: u8| byte.is_ascii_lowercase() || b"_-".contains(&byte);
    match name.len() <= 24 && name.bytes().all(is_name_byte) {
        true => format!("{name:?}"),
        false => "<redacted>".to_owned(),
    }
}

struct Arguments {
    unread: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Arguments {
    /// Removes an argument. An empty value counts as absent.
    fn take(&mut self, key: &str) -> Option<String> {
        self.unread.remove(key).filter(|value| !value.is_empty())
    }

    /// Removes two arguments that only work together.
    fn take_pair(&mut self, first: &str, second: &str) -> Result<Option<(String, String)>, String> {
        match (self.take(first), self.take(second)) {
            (Some(first), Some(second)) => Ok(Some((first, second))),
            (None, None) => Ok(None),
            _ => Err(format!("{first} and {second} must be set together")),
        }
    }

    fn pod_query(&mut self) -> PodQuery {
        let host_network = self.take("host_network").unwrap_or_default();
        PodQuery {
            namespace: self.take("namespace").unwrap_or_default(),
            label_selector: self.take("label_selector").unwrap_or_default(),
            field_selector: self.take("field_selector").unwrap_or_default(),
            host_network: crate::go::parse_bool(&host_network).unwrap_or(false),
        }
    }

    fn aws_query(&mut self) -> Result<AwsQuery, String> {
        // COMPAT: go-discover uses the credential chain if half of the access key is missing.
        let access_key = self.take_pair("access_key_id", "secret_access_key");
        let access_key = access_key.unwrap_or_else(|problem| {
            self.warnings.push(format!("{problem}; the default credentials are used"));
            None
        });
        let session_token = access_key.as_ref().and_then(|_| self.take("session_token"));
        Ok(AwsQuery {
            region: self.take("region"),
            tag_key: self.take("tag_key").ok_or("provider aws needs tag_key and tag_value")?,
            tag_value: self.take("tag_value").unwrap_or_default(),
            service: self.aws_service(),
            access_key: access_key.map(|(id, secret)| (Secret::new(id), Secret::new(secret))),
            session_token: session_token.map(Secret::new),
            endpoint: self.take("endpoint").map(Secret::new),
        })
    }

    /// COMPAT: go-discover replaces an unknown service or address type with the default.
    fn aws_service(&mut self) -> AwsService {
        let service = self.take("service");
        let is_ecs = service.as_deref() == Some("ecs");
        if !is_ecs && service.is_some_and(|service| service != "ec2") {
            self.warnings.push("service must be ec2 or ecs; ec2 is used".to_owned());
        }
        let address_type = match self.take("addr_type").as_deref() {
            None | Some("private_v4") => AwsAddressType::PrivateV4,
            Some("public_v4") if !is_ecs => AwsAddressType::PublicV4,
            Some("public_v6") if !is_ecs => AwsAddressType::PublicV6,
            Some(_) => {
                let warning = "addr_type must be private_v4, or for EC2 public_v4 or public_v6; \
                               private_v4 is used";
                self.warnings.push(warning.to_owned());
                AwsAddressType::PrivateV4
            }
        };
        if is_ecs {
            AwsService::Ecs { cluster: self.take("ecs_cluster"), family: self.take("ecs_family") }
        } else {
            AwsService::Ec2(address_type)
        }
    }

    fn gce_query(&mut self) -> Result<GceQuery, String> {
        let network_tag = self.take("tag_value");
        let label = self.take_pair("label_key", "label_value")?;
        if network_tag.is_none() && label.is_none() {
            return Err("provider gce needs tag_value, or label_key and label_value".to_owned());
        }
        Ok(GceQuery {
            project: self.take("project_name"),
            zone_pattern: self.take("zone_pattern"),
            network_tag,
            label,
            credentials_file: self.take("credentials_file"),
        })
    }

    fn azure_query(&mut self) -> Result<AzureQuery, String> {
        let tag = self.take_pair("tag_name", "tag_value")?;
        let interfaces = match (tag, self.take_pair("resource_group", "vm_scale_set")?) {
            (Some((name, value)), None) => AzureInterfaces::Tagged { name, value },
            (None, Some((resource_group, name))) => {
                AzureInterfaces::ScaleSet { resource_group, name }
            }
            _ => {
                let problem = "provider azure needs either tag_name and tag_value, or \
                               resource_group and vm_scale_set";
                return Err(problem.to_owned());
            }
        };
        Ok(AzureQuery {
            interfaces,
            subscription_id: self.take("subscription_id"),
            tenant_id: self.take("tenant_id"),
            client_id: self.take("client_id"),
            client_secret: self.take("secret_access_key").map(Secret::new),
        })
    }
}

/// Names the provider and the selected instances, for logs and errors.
impl fmt::Display for CloudQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aws(query) => write!(f, "aws tag {:?}={:?}", query.tag_key, query.tag_value),
            Self::Gce(query) => {
                f.write_str("gce")?;
                if let Some(tag) = &query.network_tag {
                    write!(f, " tag {tag:?}")?;
                }
                match &query.label {
                    Some((key, value)) => write!(f, " label {key:?}={value:?}"),
                    None => Ok(()),
                }
            }
            Self::Azure(query) => match &query.interfaces {
                AzureInterfaces::Tagged { name, value } => {
                    write!(f, "azure tag {name:?}={value:?}")
                }
                AzureInterfaces::ScaleSet { name, .. } => write!(f, "azure scale set {name:?}"),
            },
        }
    }
}

#[cfg(test)]
mod tests;
