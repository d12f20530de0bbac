//! Builds Lua 5.1.5 from the `lua-src` package, with the patches below and the additions in `lua/`.
//!
//! Published Lua 5.1 defects that need no patch here:
//! - CVE-2014-5461 (stack overflow with many fixed parameters and `...`) is fixed in the package.
//! - The reader of `load` may be called after it signalled the end: `glue.lua` reads all pieces first.
//! - Malicious bytecode, deep recursion in patterns, and the defects of the C libraries cjson, cmsgpack, struct and bit:
//!   only source text is loaded, and the matcher and these libraries are Rust.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // A build script works on files.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// File, text that must occur in it exactly once, and its replacement.
const PATCHES: &[(&str, &str, &str)] = &[
    // Lua hashes at most 32 bytes of a string, so interning similar long strings takes quadratic time. Hash all bytes.
    // Up to 128 bytes the result is Redis's, which decides the order of `pairs`; the rest goes a word at a time.
    (
        "lstring.c",
        "size_t step = (l>>5)+1;",
        "const size_t step = 1; unsigned long long word, sum = 0;",
    ),
    (
        "lstring.c",
        "for (l1=l; l1>=step; l1-=step)",
        "for (l1=l; l > 128 && l1 >= sizeof word; l1 -= sizeof word) {
           memcpy(&word, str + l1 - sizeof word, sizeof word);
           sum = (sum ^ word) * 0x9e3779b97f4a7c15ULL;
           sum ^= sum >> 32;
         }
         h ^= cast(unsigned int, (sum * 0x9e3779b97f4a7c15ULL) >> 32);
         for (; l1>=step; l1-=step)",
    ),
    // CVE-2025-46819: the level of a long bracket overflows an int, and the lexer reads out of bounds.
    (
        "llex.c",
        "count++;",
        r#"if (++count > (1 << 24)) luaX_lexerror(ls, "long string delimiter too long", 0);"#,
    ),
    // This error quotes the current token, which may not exist yet.
    (
        "llex.c",
        r#"luaX_syntaxerror(ls, "chunk has too many lines");"#,
        r#"luaX_lexerror(ls, "chunk has too many lines", 0);"#,
    ),
    // CVE-2025-49844: the collector may free the chunk's name during parsing. Keep it on the stack.
    (
        "lparser.c",
        "luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        "setsvalue2s(L, L->top, luaS_new(L, name));
         incr_top(L);
         luaX_setinput(L, &lexstate, z, rawtsvalue(L->top - 1));",
    ),
    ("lparser.c", "return funcstate.f;", "L->top--; return funcstate.f;"),
    // Calling a finalizer near the limits of nested calls raises an error from any allocation. It waits for the next cycle.
    (
        "lgc.c",
        "      if (g->tmudata) {",
        "if (g->tmudata && L->nCcalls < LUAI_MAXCCALLS / 2 && L->ci - L->base_ci < LUAI_MAXCALLS / 2) {",
    ),
    // Free lists: `lua/blocks.c`.
    ("lstate.h", "lu_mem GCthreshold;", "lu_mem GCthreshold; void *spare[17]; size_t sparebytes;"),
    (
        "lstate.c",
        "g->frealloc = f;",
        "g->frealloc = f; memset(g->spare, 0, sizeof g->spare); g->sparebytes = 0;",
    ),
    ("lstate.c", "  freestack(L, L);", "freestack(L, L); release_spare_blocks(g);"),
    (
        "lgc.c",
        "    singlestep(L);\n  }\n  setthreshold(g);",
        "singlestep(L); } setthreshold(g); release_spare_blocks(g);",
    ),
    (
        "lmem.c",
        "(*g->frealloc)(g->ud, block, osize, nsize);",
        "resize_block(g, block, osize, nsize);",
    ),
    // `lua/numbers.c`.
    ("lmathlib.c", "asin(luaL_checknumber(L, 1))", "within(-1, 1, asin, luaL_checknumber(L, 1))"),
    ("lmathlib.c", "acos(luaL_checknumber(L, 1))", "within(-1, 1, acos, luaL_checknumber(L, 1))"),
    (
        "lmathlib.c",
        "log10(luaL_checknumber(L, 1))",
        "within(0, HUGE_VAL, log10, luaL_checknumber(L, 1))",
    ),
    ("lvm.c", "lua_number2str(s, n);", "format_number(s, n);"),
    ("lobject.c", "char *endptr;", "char *endptr; if (parse_digits(s, result)) return 1;"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=lua");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let patched = out.join("patched");
    fs::create_dir_all(&patched)?;
    for entry in fs::read_dir(packaged_source(&out.join("probe"))?)? {
        let entry = entry?;
        fs::write(patched.join(entry.file_name()), fs::read(entry.path())?)?;
    }
    for (file, old, new) in PATCHES {
        let text = fs::read_to_string(patched.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("the patch for `{old}` does not apply to {file}").into());
        }
        fs::write(patched.join(file), text.replace(old, new))?;
    }
    cc::Build::new()
        .file("lua/all.c")
        .include(patched)
        .flag("-fno-semantic-interposition")
        .define("LUA_USE_POSIX", None)
        // CVE-2025-46817: the range checks of `unpack` and of table lookups rely on signed overflow wrapping.
        .flag("-fwrapv")
        .warnings(false)
        // mlua needs these symbols, and comes after this crate on the linker's command line.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua5.1")?;
    Ok(())
}

/// Finds the package's source directory, wherever Cargo keeps it. The package can only compile it, so this runs an
/// unoptimised build and reads the path from a dependency file of the compiler.
fn packaged_source(probe: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    // SAFETY: no other thread exists yet.
    unsafe { env::set_var("CFLAGS", format!("{flags} -MMD")) };
    if probe.exists() {
        fs::remove_dir_all(probe)?;
    }
    let built = lua_src::Build::new().out_dir(probe).opt_level("0").try_build(lua_src::Lua51)?;
    let rule = fs::read_dir(built.lib_dir())?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.to_string_lossy().ends_with("lapi.d"))
        .ok_or("the C compiler wrote no dependency file")?;
    // Make syntax: `object: source headers`, with continuation lines and escapes.
    let rule = fs::read_to_string(rule)?.replace("\\\n", "");
    let (directory, _) = (rule.split_once(".o: "))
        .and_then(|(_, inputs)| inputs.trim_start().split_once("/lapi.c"))
        .ok_or("the dependency file names no source")?;
    Ok(directory.replace("\\ ", " ").replace("\\#", "#").replace("$$", "$").into())
}
