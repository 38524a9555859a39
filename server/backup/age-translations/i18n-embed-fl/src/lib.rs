//! The macro with which the crate `age` looks up a message. `../i18n-embed` has the reason for it.

/// Returns the id of a message in the place of its text.
#[macro_export]
macro_rules! fl {
    ($loader:expr, $id:literal $($arguments:tt)*) => {
        ::std::string::String::from($id)
    };
}
