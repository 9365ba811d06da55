//! Why a request, or one part of a report, has failed.

use axum::http::StatusCode;
use serde::Serialize;

use crate::resp::ErrorCode;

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
        let status = match ErrorCode::of(error) {
            ErrorCode::NoAuth | ErrorCode::WrongPass => StatusCode::UNAUTHORIZED,
            ErrorCode::NoPerm | ErrorCode::Denied => StatusCode::FORBIDDEN,
            ErrorCode::Throttled | ErrorCode::TooManyLogins => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::WrongType | ErrorCode::Siblings => StatusCode::CONFLICT,
            ErrorCode::Other | ErrorCode::NoPasswordSet => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }

    /// Whether the user's rules forbid the command.
    pub(super) fn is_forbidden(&self) -> bool {
        ErrorCode::of(&self.error) == ErrorCode::NoPerm
    }
}

/// An optional part of a report. If it fails, for example because the user may not run its command, the page still
/// shows the rest.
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

impl<T: Default> Default for Part<T> {
    fn default() -> Self {
        Self::Ready(T::default())
    }
}

impl<T> From<Result<T, Failure>> for Part<T> {
    fn from(result: Result<T, Failure>) -> Self {
        result.map_or_else(Self::Failed, Self::Ready)
    }
}
