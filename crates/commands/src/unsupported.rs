//! Commands of Redis 8 whose data types do not exist here.

const ARRAYS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset \
    arnext arop arring arscan arseek arset";
const VECTOR_SETS: &str =
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// Names the unsupported feature that a command belongs to, if any.
pub fn unsupported_feature(command: &[u8]) -> Option<&'static str> {
    let has = |list: &str, name: &[u8]| {
        list.split(' ').any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    };
    match () {
        () if stdx::modules::is_command(command) => Some("modules"),
        () if has(ARRAYS, command) => Some("arrays"),
        () => has(VECTOR_SETS, command).then_some("vector sets"),
    }
}
