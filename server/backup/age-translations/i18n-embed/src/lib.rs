//! What the crate `age` names to load the translations of its messages.
//!
//! drey shows none of these messages: `server/backup/src/keys.rs` has its own. The published crate
//! needs about thirty others, and `age` has no feature that leaves it out. So this crate and the two
//! beside it take their place. They load nothing, and the text of each message is its id. They have
//! no part in the encryption.

use std::convert::Infallible;

/// Loading nothing cannot fail.
pub type I18nEmbedError = Infallible;

/// The names of languages.
pub mod unic_langid {
    /// The name of a language.
    pub type LanguageIdentifier = String;
}

use unic_langid::LanguageIdentifier;

/// The files with the translations.
pub trait I18nAssets {}

impl<T> I18nAssets for T {}

/// Loads translations.
pub trait LanguageLoader {}

/// Chooses the language of a library.
pub trait Localizer {
    /// Returns the library's loader.
    fn language_loader(&self) -> &dyn LanguageLoader;

    /// Returns the library's files.
    fn i18n_assets(&self) -> &dyn I18nAssets;

    /// Returns the requested languages that are available.
    fn select(&self, requested: &[LanguageIdentifier]) -> Result<Vec<LanguageIdentifier>, I18nEmbedError>;
}

/// Returns the requested languages that are available, which are none.
pub fn select(
    _loader: &dyn LanguageLoader,
    _assets: &dyn I18nAssets,
    _requested: &[LanguageIdentifier],
) -> Result<Vec<LanguageIdentifier>, I18nEmbedError> {
    Ok(Vec::new())
}

/// Creates a loader.
#[macro_export]
macro_rules! fluent_language_loader {
    () => {
        $crate::fluent::FluentLanguageLoader
    };
}

/// The loader for the format Fluent.
pub mod fluent {
    use super::{I18nAssets, I18nEmbedError, LanguageIdentifier, LanguageLoader};
    pub use crate::fluent_language_loader;

    /// A loader without languages.
    pub struct FluentLanguageLoader;

    impl LanguageLoader for FluentLanguageLoader {}

    impl FluentLanguageLoader {
        /// Has no effect.
        pub fn load_languages(
            &self,
            _assets: &dyn I18nAssets,
            _languages: &[LanguageIdentifier],
        ) -> Result<(), I18nEmbedError> {
            Ok(())
        }

        /// Has no effect.
        pub fn set_use_isolating(&self, _is_isolating: bool) {}
    }
}
