//! `AutoEncrypt.Join`. `lictor_node::join` decides about the request.

use lictor_api::{Secret, server::v1};
use lictor_node::{
    Agent,
    join::{Applicant, JoinError},
};
use tonic::{Code, Response, Status};

use crate::{ResponseFuture, check_request_limits};

pub(super) fn handle(
    agent: &Agent,
    request: v1::JoinRequest,
) -> ResponseFuture<'_, v1::JoinResponse> {
    Box::pin(async move {
        check_request_limits(agent, false)?;
        let applicant = Applicant {
            token_id: request.token_id,
            token_secret: request.token_secret.into(),
            node: request.node,
            node_token: Secret::new(request.node_token),
            previous_node_token: Secret::new(request.previous_node_token),
            csr: request.csr.into(),
        };
        let enrollment = agent.admit(&applicant).await.map_err(|error| status(&error))?;
        let json =
            serde_json::to_vec(&enrollment).map_err(|it| Status::internal(it.to_string()))?;
        Ok(Response::new(v1::JoinResponse { enrollment: json.into() }))
    })
}

fn status(error: &JoinError) -> Status {
    let code = match error {
        JoinError::UnknownToken | JoinError::Expired(_) => Code::Unauthenticated,
        JoinError::NodeExists { .. } => Code::AlreadyExists,
        JoinError::NodeHasToken { .. }
        | JoinError::TooManyNodes
        | JoinError::DatacenterExists(_)
        | JoinError::DatacenterAdmitted { .. } => Code::PermissionDenied,
        JoinError::Invalid(_) | JoinError::Csr(_) => Code::InvalidArgument,
        JoinError::Disabled | JoinError::KeyFile(_) | JoinError::Ca(_) => Code::FailedPrecondition,
        JoinError::Interrupted | JoinError::Server(_) | JoinError::TooManyTokens => {
            Code::Unavailable
        }
    };
    Status::new(code, error.to_string())
}
