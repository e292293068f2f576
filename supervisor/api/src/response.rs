//! How a request names the type of its answer, so that the compiler checks both ends of the socket.

use crate::CommandError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use thermidor_model::Outcome;

/// The key under which a response has warnings: the command was accepted, but will not do all that a person expects.
const COMMAND_WARNINGS: &str = "command_warnings";

/// A request as its sender writes it, with the type of its response.
pub trait TypedRequest {
    /// The enum in which the request travels.
    type Table;
    type Response: DeserializeOwned;

    fn into_table(self) -> Self::Table;
}

/// The part of a received request that encodes its response, and accepts only a `T`. It is not serialised.
pub struct Expected<T>(PhantomData<fn(T)>);

impl<T: Serialize> Expected<T> {
    pub fn with(self, answer: T) -> Result<EncodedResponse, CommandError> {
        serde_json::to_value(answer).map(EncodedResponse).map_err(|e| CommandError::new(e.to_string()))
    }

    /// Encodes a response with warnings. Only a response that is a JSON object has room for them.
    pub fn with_warnings(self, warned: Warned<T>) -> Result<EncodedResponse, CommandError> {
        let mut encoded = self.with(warned.response)?;
        if !warned.warnings.is_empty() {
            let fields = encoded.0.as_object_mut();
            let fields = fields.ok_or_else(|| CommandError::new("this answer has no room for warnings"))?;
            fields.insert(COMMAND_WARNINGS.to_owned(), warned.warnings.into());
        }
        Ok(encoded)
    }
}

impl<T> Default for Expected<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T> Clone for Expected<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<T> fmt::Debug for Expected<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::any::type_name::<T>())
    }
}

/// A response in transit. [`Expected`] encodes it and the client decodes it. A daemon that relays it for another member
/// keeps the fields that it does not know.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EncodedResponse(serde_json::Value);

impl EncodedResponse {
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &str> {
        let all = self.0.get(COMMAND_WARNINGS).and_then(|all| all.as_array());
        all.into_iter().flatten().filter_map(|warning| warning.as_str())
    }

    pub fn decode<A: TypedRequest>(self) -> serde_json::Result<A::Response> {
        serde_json::from_value(self.0)
    }
}

/// A response, and the warnings that the command line prints beside it.
#[derive(Debug)]
pub struct Warned<T> {
    pub response: T,
    pub warnings: Vec<String>,
}

/// The response to a request that the home has carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    done: String,
}

impl Done {
    /// Returns the response to the removal of a member.
    pub fn member_removed() -> Self {
        Self { done: "left".into() }
    }
}

impl TryFrom<Outcome> for Done {
    type Error = CommandError;

    fn try_from(outcome: Outcome) -> Result<Self, CommandError> {
        let done = match outcome {
            Outcome::Done => "Done".into(),
            Outcome::Joined(node) => format!("Joined({node})"),
            Outcome::Epoch(epoch) => format!("Epoch({epoch})"),
            Outcome::Set(version) => format!("Set({version})"),
            Outcome::Refused(refusal) => return Err(refusal.into()),
        };
        Ok(Self { done })
    }
}

/// Declares a table of requests: the enum that travels, and for each row `Name { fields } -> Answer` a struct `Name`
/// that implements [`TypedRequest`]. The row's variant also has an [`Expected`]: as the field `reply`, or as its only
/// value if the row has no fields. A row without a response holds a request of another table, and becomes only a
/// variant.
macro_rules! requests {
    ($(#[$meta:meta])* pub enum $table:ident { $($rows:tt)* }) => {
        requests!(@rows [$(#[$meta])*] $table [] $($rows)*);
    };
    (@rows [$($meta:tt)*] $table:ident [$($variants:tt)*]) => {
        #[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
        $($meta)*
        pub enum $table { $($variants)* }
    };
    (@rows $meta:tt $table:ident [$($variants:tt)*] $(#[$doc:meta])* $name:ident -> $answer:ty, $($rest:tt)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        pub struct $name;

        impl $crate::TypedRequest for $name {
            type Table = $table;
            type Response = $answer;

            fn into_table(self) -> $table {
                $table::$name(Default::default())
            }
        }

        // To serde, a variant whose only value is skipped is a unit variant.
        requests!(@rows $meta $table [$($variants)* $name(#[serde(skip)] $crate::Expected<$answer>),] $($rest)*);
    };
    (
        @rows $meta:tt $table:ident [$($variants:tt)*]
        $(#[$doc:meta])* $name:ident {
            $($(#[doc = $about:literal])* $(#[serde $how:tt])? $field:ident: $kind:ty),+ $(,)?
        } -> $answer:ty,
        $($rest:tt)*
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone)]
        pub struct $name { $($(#[doc = $about])* pub $field: $kind,)+ }

        impl $crate::TypedRequest for $name {
            type Table = $table;
            type Response = $answer;

            fn into_table(self) -> $table {
                $table::$name { $($field: self.$field,)+ reply: Default::default() }
            }
        }

        requests!(@rows $meta $table [
            $($variants)*
            $name { $($(#[serde $how])? $field: $kind,)+ #[serde(skip)] reply: $crate::Expected<$answer> },
        ] $($rest)*);
    };
    (@rows $meta:tt $table:ident [$($variants:tt)*] $(#[$doc:meta])* $name:ident $fields:tt, $($rest:tt)*) => {
        requests!(@rows $meta $table [$($variants)* $(#[$doc])* $name $fields,] $($rest)*);
    };
}

pub(crate) use requests;
