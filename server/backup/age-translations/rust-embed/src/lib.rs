//! The macro with which the crate `age` embeds its translations. `../i18n-embed` has the reason for it.

use proc_macro::TokenStream;

/// Embeds no files.
#[proc_macro_derive(RustEmbed, attributes(folder))]
pub fn derive(_item: TokenStream) -> TokenStream {
    TokenStream::new()
}
