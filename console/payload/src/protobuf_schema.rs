//! Compiles the `.proto` files of a registry. Imports never come from the file system.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FileDescriptorProto, MessageOptions,
    UninterpretedOption,
};
use prost_reflect::{DescriptorPool, FileDescriptor, Kind, MessageDescriptor};

use crate::{Result, Source, built_in, check_name_length};

/// Each source may import those before it. Returns the last.
pub(crate) fn compile(sources: &[Source]) -> Result<FileDescriptor> {
    // A copy that has the well-known types.
    let mut pool = DescriptorPool::global();
    for source in sources {
        add(&mut pool, &source.name, &source.text)?;
    }
    pool.all_messages().filter(MessageDescriptor::is_map_entry).try_for_each(|it| check_map_entry(&it))?;
    Ok(sources.last().and_then(|it| pool.get_file_by_name(&it.name)).ok_or("the schema is empty")?)
}

fn add(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<()> {
    if pool.get_file_by_name(name).is_some() {
        return Ok(());
    }
    check_name_length(name.len())?;
    let mut file = protox_parse::parse(name, text)?;
    simplify(&mut file)?;
    for import in &file.dependency {
        built_in::text_of(import).map_or(Ok(()), |text| add(pool, import, &text))?;
    }
    // Every file imports all earlier ones. The library can take exponential time to follow public imports, and an
    // import that only defines options may be missing.
    file.dependency = pool.files().map(|it| it.name().to_owned()).collect();
    file.public_dependency.clear();
    file.weak_dependency.clear();
    Ok(pool.add_file_descriptor_proto(file)?)
}

/// Keep only what decoding needs. The library would evaluate options recursively, without a limit.
fn simplify(file: &mut FileDescriptorProto) -> Result<()> {
    (file.options, file.source_code_info) = (None, None);
    file.service.clear();
    file.extension.clear();
    let prefix_bytes = file.package().len();
    simplify_types(&mut file.message_type, &mut file.enum_type, prefix_bytes)
}

/// The parser limits the nesting of messages.
fn simplify_types(
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
    prefix_bytes: usize,
) -> Result<()> {
    check_name_length(prefix_bytes)?;
    for it in enums {
        check_name_length(prefix_bytes + it.name().len())?;
        it.options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
        it.reserved_range.clear();
        it.value.iter_mut().for_each(|value| value.options = None);
    }
    for it in messages {
        let map_entry =
            it.options.take().map(|it| it.map_entry() || it.uninterpreted_option.iter().any(is_map_entry));
        let is_pair = it.field.iter().map(|field| field.number()).eq([1, 2]);
        it.options = Some(MessageOptions { map_entry: map_entry.filter(|_| is_pair), ..Default::default() });
        it.extension.clear();
        it.extension_range.clear();
        it.reserved_range.clear();
        it.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
        for field in &mut it.field {
            check_name_length(field.name().len().max(field.type_name().len()))?;
            (field.options, field.default_value) = (None, None);
            field.json_name.clone_from(&field.name);
        }
        // A serializer's index counts only the types that the text declares, so those that the parser adds for maps go last.
        it.nested_type.sort_by_key(|nested| nested.options.as_ref().is_some_and(MessageOptions::map_entry));
        let prefix_bytes = prefix_bytes + it.name().len();
        simplify_types(&mut it.nested_type, &mut it.enum_type, prefix_bytes)?;
    }
    Ok(())
}

/// The library panics on a map whose entry type was written by hand and breaks these rules.
fn check_map_entry(entry: &MessageDescriptor) -> Result<()> {
    let is_key =
        |kind| !matches!(kind, Kind::Float | Kind::Double | Kind::Bytes | Kind::Message(_) | Kind::Enum(_));
    let is_valid = entry.get_field(1).is_some_and(|key| is_key(key.kind()))
        && entry.fields().all(|it| !it.is_list() && !it.is_map());
    if is_valid { Ok(()) } else { Err(format!("{} is not a valid map entry", entry.name()).into()) }
}

/// A registry that prints a schema from its descriptor spells out the entry type of each map.
fn is_map_entry(option: &UninterpretedOption) -> bool {
    option.name.iter().map(|it| &*it.name_part).eq(["map_entry"]) && option.identifier_value() == "true"
}
