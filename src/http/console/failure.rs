//! Why a request, or one part of a report, has failed.

use axum::http::StatusCode;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Failure {
    #[serde(skip)]
    pub(super) status: StatusCode,
    pub(super) error: String,
}

impl Failure {
    pub(super) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        let error = error.into();
        Self { status, error }
    }

    pub(super) fn bad_request(error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// From the text of an error reply.
    pub(super) fn of_reply(error: &str) -> Self {
        let status = match error.split(' ').next().unwrap_or_default() {
            "NOAUTH" | "WRONGPASS" => StatusCode::UNAUTHORIZED,
            "NOPERM" | "DENIED" => StatusCode::FORBIDDEN,
            "THROTTLED" => StatusCode::TOO_MANY_REQUESTS,
            "ERR" if error.contains("too many failed AUTH") => StatusCode::TOO_MANY_REQUESTS,
            "ERR" if error.contains("max number of") => StatusCode::SERVICE_UNAVAILABLE,
            "ERR" | "BADCTX" => StatusCode::BAD_REQUEST,
            "WRONGTYPE" | "TOOMANYSIBLINGS" => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

/// A part of a report that the rest can do without, for example when the user may not run its command.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Part<T> {
    Ready(T),
    Failed(Failure),
}

impl<T> Part<T> {
    pub(super) fn ready(&self) -> Option<&T> {
        match self {
            Self::Ready(value) => Some(value),
            Self::Failed(_) => None,
        }
    }
}

impl<T> From<Result<T, Failure>> for Part<T> {
    fn from(result: Result<T, Failure>) -> Self {
        result.map_or_else(Self::Failed, Self::Ready)
    }
}
