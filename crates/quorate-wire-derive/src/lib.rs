//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! `#[derive(Wire)]`, which implements Kafka's wire encoding for a struct.
//!
//! The struct is the schema: fields are declared in wire order, and attributes give their versions.
//! Use the re-export `quorate_wire::codec::Wire`, which documents the attributes.

use proc_macro::TokenStream;

mod attributes;
mod expand;

/// Implements `Wire`, `Nullable` and `Default` for a struct. Also implements `Message` if the
/// struct has a `versions` attribute, and `Json` if the `json` feature is enabled.
#[proc_macro_derive(Wire, attributes(wire))]
pub fn derive_wire(input: TokenStream) -> TokenStream {
    let input = syn::parse_macro_input!(input as syn::DeriveInput);
    attributes::Struct::parse(&input)
        .map(|parsed| expand::expand(&parsed))
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}
