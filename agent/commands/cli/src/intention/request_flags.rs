//! The flags that describe an HTTP request, for `lictor intention check` and `lictor explain`.

use clap::FromArgMatches;

use crate::go_flags;

/// The request flags, which may also follow the service names.
#[derive(Debug, clap::Args)]
pub struct RequestFlags {
    #[command(flatten)]
    leading: RequestParts,
    /// -path, -method and -header may also follow the service names
    #[arg(value_name = "REQUEST_FLAG", allow_hyphen_values = true)]
    trailing: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct RequestParts {
    /// Path of an HTTP request to evaluate, with its query string
    #[arg(long)]
    path: Option<String>,
    /// Method of the request [default: GET]
    #[arg(long)]
    method: Option<String>,
    /// Header of the request as 'NAME: VALUE'; repeatable. JWTs are not verified, so omit them
    #[arg(long)]
    header: Vec<String>,
}

impl RequestFlags {
    /// Returns the API parameters that describe the request. They are empty if no flag is given.
    pub fn query_parameters(&self) -> anyhow::Result<Vec<(&'static str, String)>> {
        let command = go_flags::command::<RequestParts>("request");
        let matches = go_flags::read(&command, &self.trailing).map_err(|error| {
            anyhow::anyhow!(
                "{error}\nOnly -path, -method and -header may follow the service names. Put other \
                 flags before them."
            )
        })?;
        let (leading, trailing) = (&self.leading, RequestParts::from_arg_matches(&matches)?);
        let path = trailing.path.or_else(|| leading.path.clone());
        if let Some(path) = path.as_deref().filter(|path| !path.starts_with('/')) {
            anyhow::bail!("invalid path {path:?}: a path starts with '/'");
        }
        let method = trailing.method.or_else(|| leading.method.clone());
        let headers = leading.header.iter().cloned().chain(trailing.header);
        let mut parameters = Vec::from_iter(path.map(|path| ("path", path)));
        parameters.extend(method.map(|method| ("method", method)));
        parameters.extend(headers.map(|header| ("header", header)));
        Ok(parameters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, clap::Args)]
    struct ServiceAndRequest {
        service: String,
        #[command(flatten)]
        request: RequestFlags,
    }

    fn parameters(line: &str) -> anyhow::Result<String> {
        let words = Vec::from_iter(line.split(' '));
        let parsed: ServiceAndRequest = go_flags::parse(&words).unwrap();
        assert_eq!(parsed.service, "api");
        let pairs = parsed.request.query_parameters()?.into_iter();
        Ok(Vec::from_iter(pairs.map(|(name, value)| format!("{name}={value}"))).join("&"))
    }

    #[test]
    fn request_flags_may_precede_or_follow_the_names() {
        assert_eq!(parameters("api").unwrap(), "");
        let mixed = parameters("-path /a -header a:1 api -method POST -header b:2 -path=/b");
        assert_eq!(mixed.unwrap(), "path=/b&method=POST&header=a:1&header=b:2");
        let misplaced = parameters("api -token x").unwrap_err().to_string();
        assert!(misplaced.contains("not defined: -token\nOnly -path"), "{misplaced}");
    }
}
