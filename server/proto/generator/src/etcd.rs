//! Generates the messages of `etcd.proto`, with the attributes that give them protobuf's JSON form.

use std::path::Path;

use protox::prost_reflect::{DescriptorPool, Kind};

use crate::Result;

pub(crate) fn generate(directory: &Path) -> Result<()> {
    let descriptors = protox::compile(["etcd.proto"], ["server/etcd/api"])?;
    let mut builder = tonic_prost_build::configure().bytes(".").emit_rerun_if_changed(false).out_dir(directory);
    for message in DescriptorPool::from_file_descriptor_set(descriptors.clone())?.all_messages() {
        let derive = match message.name() {
            "LeaderKey" | "KeyPermission" | "UserAddOptions" => {
                "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]"
            }
            name if name.contains("Request") || name == "Compare" => "#[derive(serde::Deserialize)] #[serde(default)]",
            _ => "#[derive(serde::Serialize)]",
        };
        builder = builder.message_attribute(format!(".{}", message.full_name()), derive);
        for field in message.fields() {
            let form = match (field.kind(), field.is_list()) {
                (Kind::Message(_), _) => "deserialize_with = \"crate::json::or_default\"".to_owned(),
                (Kind::Enum(of), false) => format!("with = \"crate::json::One::<crate::{}>\"", of.name()),
                (Kind::Enum(of), true) => format!("with = \"crate::json::Many::<crate::{}>\"", of.name()),
                (_, false) => "with = \"crate::json::One::<crate::json::Plain>\"".to_owned(),
                (_, true) => "with = \"crate::json::Many::<crate::json::Plain>\"".to_owned(),
            };
            let names = format!("rename = {:?}, alias = {:?}", field.name(), field.json_name());
            let attribute = format!("#[serde({names}, {form}, skip_serializing_if = \"crate::json::is_default\")]");
            builder = builder.field_attribute(format!(".{}", field.full_name()), attribute);
        }
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
