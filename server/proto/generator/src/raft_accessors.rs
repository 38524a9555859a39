//! The accessors that the `raft` crate calls on its messages, in the style of rust-protobuf, and
//! that crate's `Message` trait.

use std::fmt::Write as _;

use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use protox::prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

/// Returns the accessors of all messages in `file`, as Rust source.
pub(crate) fn of_file(file: &FileDescriptorProto) -> String {
    file.message_type.iter().map(of_message).collect()
}

fn of_message(message: &DescriptorProto) -> String {
    let name = message.name();
    let fields: String = message.field.iter().map(of_field).collect();
    format!(
        "impl {name} {{
            pub fn default_ref() -> &'static Self {{
                static DEFAULT: ::std::sync::OnceLock<{name}> = ::std::sync::OnceLock::new();
                DEFAULT.get_or_init(Self::default)
            }}
            {fields}
        }}
        {}",
        message_trait(name)
    )
}

fn of_field(field: &FieldDescriptorProto) -> String {
    let name = field.name();
    let mut out = String::new();
    if field.label() == Label::Repeated {
        let item = match field.r#type() {
            Type::Uint64 => "u64".to_owned(),
            Type::Message => type_name(field),
            other => panic!("{name}: repeated {other:?} is not used by raft-proto"),
        };
        accessors_by_reference(&mut out, name, &format!("Vec<{item}>"), &format!("[{item}]"));
        return out;
    }
    match field.r#type() {
        Type::Uint64 => accessors_by_value(&mut out, name, "u64"),
        Type::Int64 => accessors_by_value(&mut out, name, "i64"),
        Type::Bool => accessors_by_value(&mut out, name, "bool"),
        Type::Bytes => accessors_by_reference(&mut out, name, "::prost::bytes::Bytes", "[u8]"),
        Type::Enum => accessors_of_enum(&mut out, name, &type_name(field)),
        Type::Message => accessors_of_message(&mut out, name, &type_name(field)),
        other => panic!("{name}: {other:?} is not used by raft-proto"),
    }
    out
}

/// Returns the Rust name of a type. `.eraftpb.Entry` is `Entry`: the file has one package and no
/// nested types.
fn type_name(field: &FieldDescriptorProto) -> String {
    field.type_name().rsplit('.').next().expect("a type name").to_owned()
}

fn accessors_by_value(out: &mut String, name: &str, ty: &str) {
    write!(
        out,
        "pub fn get_{name}(&self) -> {ty} {{ self.{name} }}
         pub fn set_{name}(&mut self, value: {ty}) {{ self.{name} = value; }}
         pub fn clear_{name}(&mut self) {{ self.{name} = Default::default(); }}\n"
    )
    .expect("a String takes all");
}

fn accessors_by_reference(out: &mut String, name: &str, owned: &str, borrowed: &str) {
    write!(
        out,
        "pub fn get_{name}(&self) -> &{borrowed} {{ &self.{name} }}
         pub fn set_{name}(&mut self, value: {owned}) {{ self.{name} = value; }}
         pub fn mut_{name}(&mut self) -> &mut {owned} {{ &mut self.{name} }}
         pub fn take_{name}(&mut self) -> {owned} {{ ::std::mem::take(&mut self.{name}) }}
         pub fn clear_{name}(&mut self) {{ self.{name} = Default::default(); }}\n"
    )
    .expect("a String takes all");
}

/// prost itself generates the setter of an enum.
fn accessors_of_enum(out: &mut String, name: &str, ty: &str) {
    write!(
        out,
        "pub fn get_{name}(&self) -> {ty} {{ self.{name}() }}
         pub fn clear_{name}(&mut self) {{ self.{name} = Default::default(); }}\n"
    )
    .expect("a String takes all");
}

fn accessors_of_message(out: &mut String, name: &str, ty: &str) {
    write!(
        out,
        "pub fn has_{name}(&self) -> bool {{ self.{name}.is_some() }}
         pub fn get_{name}(&self) -> &{ty} {{ self.{name}.as_ref().unwrap_or_else(|| {ty}::default_ref()) }}
         pub fn set_{name}(&mut self, value: {ty}) {{ self.{name} = Some(value); }}
         pub fn mut_{name}(&mut self) -> &mut {ty} {{ self.{name}.get_or_insert_with(Default::default) }}
         pub fn take_{name}(&mut self) -> {ty} {{ self.{name}.take().unwrap_or_default() }}
         pub fn clear_{name}(&mut self) {{ self.{name} = None; }}\n"
    )
    .expect("a String takes all");
}

/// Implements the trait of the crate `core/protobuf`.
fn message_trait(name: &str) -> String {
    format!(
        "impl ::protobuf::Message for {name} {{
            fn compute_size(&self) -> u32 {{ ::prost::Message::encoded_len(self) as u32 }}
            fn write_to_bytes(&self) -> Result<Vec<u8>, ::protobuf::ProtobufError> {{
                Ok(::prost::Message::encode_to_vec(self))
            }}
            fn merge_from_bytes(&mut self, bytes: &[u8]) -> Result<(), ::protobuf::ProtobufError> {{
                ::prost::Message::merge(self, bytes).map_err(|error| ::protobuf::ProtobufError(error.to_string()))
            }}
        }}\n"
    )
}
