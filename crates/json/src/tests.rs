//! Documents against a plain model, paths against another implementation, and the limits.

use crate::*;
use serde_json::json;
use stdx::Prng;

fn value(text: &str) -> Value {
    Value::parse(text.as_bytes(), None, &mut Budget::unlimited()).unwrap()
}

fn text(view: View<'_>) -> String {
    String::from_utf8(view.to_text()).unwrap()
}

fn path(text: &str) -> Path<'_> {
    Path::parse(text.as_bytes()).unwrap()
}

fn try_select(document: &str, selector: &str) -> Result<String, Error> {
    let (document, mut memory) = (value(document), |_| true);
    let found =
        Path::parse(selector.as_bytes())?.select(document.view(), &mut Budget::new(&mut memory))?;
    Ok(Vec::from_iter(found.into_iter().map(text)).join(" "))
}

fn random(prng: &mut Prng, depth: u64) -> serde_json::Value {
    let len = if depth > 0 && prng.chance(8) { prng.below(300) } else { prng.below(5) };
    let below = if len > 5 { depth.min(1) } else { depth }.saturating_sub(1);
    match prng.below(if depth == 0 { 6 } else { 12 }) {
        0 => json!(null),
        1 => json!(prng.chance(50)),
        2 => json!(prng.next_u64().cast_signed() >> prng.below(64)),
        3 => json!(prng.next_u64() >> prng.below(64)),
        4 => json!(f64::from_bits(prng.next_u64() >> 2)),
        5 => {
            json!("é\"\n".repeat(if prng.chance(2) { prng.below(1500) } else { len * 11 } as usize))
        }
        6..9 => (0..len).map(|_| random(prng, below)).collect(),
        _ => (0..len).map(|n| (format!("k{n}"), random(prng, below))).collect(),
    }
}

fn model_of(view: View<'_>) -> serde_json::Value {
    serde_json::from_slice(&view.to_text()).unwrap()
}

/// A definite path to some value, and its JSON pointer.
fn somewhere(prng: &mut Prng, mut model: &serde_json::Value) -> (String, String) {
    let (mut path, mut pointer) = ("$".to_owned(), String::new());
    while prng.chance(85) {
        let len = model.as_array().map(Vec::len).or(model.as_object().map(|it| it.len()));
        let Some(at) = len.filter(|len| *len > 0).map(|len| prng.below(len as u64) as usize) else {
            break;
        };
        if let Some((name, child)) = model.as_object().and_then(|it| it.iter().nth(at)) {
            (path, pointer, model) = (format!("{path}.{name}"), format!("{pointer}/{name}"), child);
        } else {
            (path, pointer, model) =
                (format!("{path}[{at}]"), format!("{pointer}/{at}"), &model[at]);
        }
    }
    (path, pointer)
}

#[test]
fn changes_agree_with_a_model_and_never_reach_a_clone() {
    for seed in 0..30 {
        let (prng, budget) = (&mut Prng::new(seed), &mut Budget::unlimited());
        let mut model = json!({"a": random(prng, 3), "b": [random(prng, 2)], "c": {}});
        let (mut document, mut clones) = (Document::from(value(&model.to_string())), Vec::new());
        for round in 0..200 {
            let ((place, pointer), depth) = (somewhere(prng, &model), prng.below(3));
            let new = random(prng, depth);
            let (parsed, deletes) = (value(&new.to_string()), prng.chance(20));
            let change = |document: &mut Document, change: &dyn Fn(&mut Value)| {
                let change = |value: &mut Value, _: &[Step<'_>], _: &mut Budget<'_>| {
                    change(value);
                    Ok(Some(()))
                };
                document
                    .change_each(
                        &path(&place),
                        Growth { size: parsed.size(), applies: |_| true },
                        &mut Budget::unlimited(),
                        change,
                    )
                    .unwrap();
            };
            match model.pointer_mut(&pointer).unwrap() {
                serde_json::Value::Array(all) if deletes => {
                    let range = all.len() / 3..all.len() * 2 / 3;
                    change(&mut document, &|array| assert!(array.remove(range.clone())));
                    all.drain(range);
                }
                serde_json::Value::Array(all) => {
                    let at = prng.below(all.len() as u64 + 1) as usize;
                    change(&mut document, &|array| array.insert(at, parsed.clone()));
                    all.insert(at, new);
                }
                serde_json::Value::Object(all) if deletes => {
                    let name = format!("k{}", prng.below(all.len() as u64 + 1));
                    let count = document.delete(&path(&format!("{place}.{name}")), budget).unwrap();
                    assert_eq!(count == 1, all.remove(&name).is_some());
                }
                serde_json::Value::Object(all) => {
                    let member = format!("{place}.n{round}");
                    assert!(
                        document.set(&path(&member), &parsed, Condition::IfAbsent, budget).unwrap()
                    );
                    all.insert(format!("n{round}"), new);
                }
                serde_json::Value::String(text) if deletes => {
                    change(&mut document, &|text| text.append_text(&[b'x'; 3000]));
                    text.push_str(&"x".repeat(3000));
                }
                old => {
                    assert!(
                        document.set(&path(&place), &parsed, Condition::IfPresent, budget).unwrap()
                    );
                    *old = new;
                }
            }
            if round % 40 == 0 {
                clones.push((document.clone(), model.clone()));
            }
        }
        let (mut cursor, mut calls) = ([0; 3], 0);
        while !document.relocate(&mut cursor, &mut |_| {
            calls += 1;
            (calls % 9 != 0).then_some(true)
        }) {}
        clones.push((document, model));
        for (document, model) in clones {
            assert!(model_of(document.view()) == model, "seed {seed}");
            let loaded = value(&model.to_string());
            assert!(loaded.view().equals(document.view()) && document.view().equals(loaded.view()));
            assert_eq!(loaded.size().data, document.root().size().data, "seed {seed}");
        }
    }
}

#[test]
fn common_paths_agree_with_another_implementation() {
    let selectors = [
        ".k0",
        ".k1",
        ".*",
        "[0]",
        "[-1]",
        "[1:]",
        "[:-1:2]",
        "[1,0]",
        "['k2','k0']",
        "..k1",
        "..*",
        "..[1]",
    ];
    let filters = ["[?@.k0]", "[?(@.k0>0 || @.k1==true)]", "[?(@!=null && @[0]<9)]"];
    for seed in 0..600 {
        let prng = &mut Prng::new(seed);
        let model = random(prng, 4);
        let all = [&selectors[..], &filters].concat();
        let selector = format!("${}{}", all[prng.below(15) as usize], all[prng.below(15) as usize]);
        let theirs = serde_json_path::JsonPath::parse(&selector).unwrap().query(&model).all();
        let document = value(&model.to_string());
        let ours = path(&selector).select(document.view(), &mut Budget::unlimited()).unwrap();
        assert!(
            ours.into_iter().map(model_of).eq(theirs.into_iter().cloned()),
            "seed {seed}: {selector}"
        );
    }
}

#[test]
fn paths_have_the_habits_of_redis() {
    let document =
        r#"{"n":[5,6.0,"7"],"a b":{"q\"":1},"$x":2,"w":["Élan","ant",["ant"]],"re":"^a"}"#;
    for (selector, found) in [
        ("n[-9]", "5"),
        (".['a b'][\"q\\\"\"]", "1"),
        ("$x", "2"),
        ("$.n.[ 0 , 0 ]", "5 5"),
        ("$.n[?(@==6)]", "6.0"),
        ("$.n[?(@.none!=1)]", "5 6.0 \"7\""),
        ("$.n[?(@.none==@.other)]", ""),
        ("$.n[?(false)]", "5 6.0 \"7\""),
        ("$.w[?(@=~'(?i)^é\\w+$')]", "\"Élan\""),
        ("$.w[?(@=~$.re || @[*]=='ant')]", "\"ant\" [\"ant\"]"),
    ] {
        assert_eq!(try_select(document, selector).as_deref(), Ok(found), "{selector}");
    }
    for selector in [
        "",
        "$.",
        "$..",
        "$[",
        "$[]",
        "$.a b",
        "$.é",
        "$[01]",
        "$[::0]",
        "$[0,1:2]",
        "$['\\n']",
        "$[?(!@)]",
        "$['a",
        "$. ",
        "$. .a",
        "$.a\n",
        "$[?(@a b)]",
        "$[-00]",
    ] {
        assert!(matches!(try_select("1", selector), Err(Error::Path { .. })), "{selector}");
    }
}

#[test]
fn rare_forms_of_a_path_have_a_plain_text() {
    let document = r#"{"a":[{"k":1},{"k":2}],"k":2,"$":{"a":7}}"#;
    for (rare, plain, found) in [
        ("$.k ", "$.k", "2"),
        ("$. a [ 1 ]  .. k", "$.a[ 1 ]..k", "2"),
        ("$.a. [-0] . *", "$.a.[0].*", "1"),
        ("$.a[-0:1].k", "$.a[0:1].k", "1"),
        ("$.a[?(@k == $ k)] .k", "$.a[?(@.k == $.k)].k", "2"),
        ("$.a[?@* < 2 && @ ['k']].k", "$.a[?@.* < 2 && @['k']].k", "1"),
        (" k", ".k", "2"),
        ("$ .a", ".$.a", "7"),
    ] {
        assert_eq!(path(rare).plain_text(), Some(plain.as_bytes()));
        assert_eq!(path(plain).plain_text(), None);
        assert_eq!(path(plain).is_legacy(), path(rare).is_legacy());
        for selector in [rare, plain] {
            assert_eq!(try_select(document, selector).as_deref(), Ok(found), "{selector}");
        }
    }
}

#[test]
fn an_invalid_pattern_is_an_error_except_in_a_log() {
    let (document, selector) = (r#"["a"]"#, "$[?(@=~'(')]");
    assert_eq!(try_select(document, selector), Err(Error::BadPattern));
    let document = value(document);
    assert!(path(selector).select(document.view(), &mut Budget::unlimited()).unwrap().is_empty());
}

#[test]
fn members_keep_their_order_in_both_forms() {
    for padding in [0, 5000] {
        let long = "x".repeat(padding);
        let mut document =
            Document::from(value(&format!(r#"{{"p":"{long}","a":1,"b":2,"c":3,"a":4,"d":5}}"#)));
        document.delete(&path("$['p','b']"), &mut Budget::unlimited()).unwrap();
        assert_eq!(text(document.view()), r#"{"c":3,"a":4,"d":5}"#);
    }
}

#[test]
fn numbers_keep_their_kind_and_every_digit() {
    let all = "[0,63,64,-1,-129,9223372036854775808,-9223372036854775808,1.0,-0.0,1e16,1e-7,0.00001,5e-324,985.6906946328695]";
    assert_eq!(text(value(all).view()), all);
    let narrowed = |width| {
        Value::parse(b"[0.1,3.14159265,256.25,7]", Some(width), &mut Budget::unlimited()).unwrap()
    };
    assert_eq!(text(narrowed(Width::F16).view()), "[0.1,3.14,256.25,7.0]");
    assert_eq!(text(narrowed(Width::Bf16).view()), "[0.1,3.14,256.0,7.0]");
    assert_eq!(text(narrowed(Width::F32).view()), "[0.1,3.1415927,256.25,7.0]");
}

#[test]
fn only_the_inexactness_of_redis_is_overlooked() {
    let shown = |ours, theirs| value(ours).view().is_shown_as(value(theirs).view());
    assert!(shown(r#"{"a":0.9999999999999999,"b":1}"#, r#"{"b":1,"a":1.0}"#));
    assert!(shown("[0.10000000149011612]", "[0.1]"));
    assert!(!shown("0.10000000149011612", "0.1"));
    assert!(!shown("[0.5001]", "[0.5]") && !shown("[1]", "[1.0]") && !shown("{}", r#"{"a":1}"#));
}

#[test]
fn cbor_is_read_or_refused() {
    let read =
        |bytes: &[u8]| Value::from_cbor(bytes, &mut Budget::unlimited()).map(|it| text(it.view()));
    let object = b"\xa2\x61k\x84\xf6\xf5\x38\x63\xf9\x3c\x00\x60\xd8\x4d\x44\xfe\xff\x00\x01";
    assert_eq!(read(object).unwrap(), r#"{"k":[null,true,-100,1.0],"":[-2,256]}"#);
    assert_eq!(read(b"\xd8\x55\x44\x9a\x99\x99\x3e").unwrap(), "[0.3]");
    assert!((0..object.len()).all(|len| read(&object[..len]).is_err()));
    for bad in [
        &b"\xf9\x7c\x00"[..],
        b"\xa1\x01\x01",
        b"\x61\xff",
        b"\xd8\x45\x41\0",
        b"\x01\x01",
        b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        assert!(read(bad).is_err(), "{bad:?}");
    }
    assert_eq!(read(&[0x81; 100_000]), Err(Error::TooDeep));
}

#[test]
fn the_deepest_document_fits_a_small_stack() {
    let work = || {
        let nested = |depth, inner: &str| {
            format!("{}{inner}{}", r#"{"a":"#.repeat(depth), "}".repeat(depth))
        };
        let budget = &mut Budget::unlimited();
        assert!(Value::parse(nested(DEPTH_MAX + 1, "1").as_bytes(), None, budget).is_err());
        let mut document = Document::from(value(&nested(DEPTH_MAX, "1")));
        let long = nested(DEPTH_MAX, &format!("\"{}\"", "x".repeat(5000)));
        assert!(document.merge(&path("$"), &value(&long), true, budget) == Ok(Merged::Separate));
        assert_eq!(text(document.view()), long);
        let innermost = format!("${}", ".a".repeat(DEPTH_MAX));
        assert_eq!(
            document.set(&path(&innermost), &value("[]"), Condition::Always, budget),
            Err(Error::TooDeep)
        );
        assert_eq!(document.delete(&path("$..[?(@=~'x')]"), budget), Ok(1));
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(work).unwrap().join().unwrap();
}

#[test]
fn a_costly_path_is_refused() {
    let nested = format!("{}1{}", "[".repeat(60), "]".repeat(60));
    for selector in ["..*".repeat(12), "[0,0,0,0]".repeat(30)] {
        assert_eq!(try_select(&nested, &format!("${selector}")), Err(Error::TooMuchWork));
    }
    let long = format!("[\"{}\"]", "a".repeat(300_000));
    assert_eq!(try_select(&long, "$[?(@=~'(a?){900}b')]"), Err(Error::TooMuchWork));
    assert_eq!(try_select(&long, "$[?(@=~'(a{999}){999}')]"), Err(Error::LargePattern));
    assert_eq!(try_select("1", &format!("${}", "[?(@".repeat(999))), Err(Error::LargePath));
}

#[test]
fn a_change_that_fails_leaves_nothing() {
    let before = format!("[{}]", ["[]"; 100].join(","));
    let (mut document, large) =
        (Document::from(value(&before)), value(&format!("\"{}\"", "x".repeat(1 << 20))));
    let (mut plenty, mut little) = (|_| true, |bytes| bytes < 1 << 20);
    let mut set = |selector, budget: &mut Budget<'_>| {
        document.set(&path(selector), &large, Condition::Always, budget)
    };
    assert_eq!(set("$[*]", &mut Budget::new(&mut plenty)), Err(Error::TooLarge));
    assert_eq!(set("$[:9]", &mut Budget::new(&mut little)), Err(Error::NoMemory));
    let result = document.change_each(
        &path("$[*]"),
        Growth::NONE,
        &mut Budget::unlimited(),
        |array, steps, _| {
            if steps == [Step::Element(50)] {
                Err(Error::Overflow)
            } else {
                array.insert(0, true.into());
                Ok(Some(()))
            }
        },
    );
    assert!(result.is_err() && text(document.view()) == before);
}

#[test]
fn a_change_beside_a_clone_copies_little() {
    let record = json!({"id": 1, "text": "x".repeat(1000)}).to_string();
    let mut document =
        Document::from(value(&format!("{{\"all\":[{}]}}", vec![record; 10_000].join(","))));
    let clone = document.clone();
    assert_eq!(clone.root().unshared_bytes(), 0);
    document
        .set(&path("$.all[7000].id"), &value("2"), Condition::Always, &mut Budget::unlimited())
        .unwrap();
    assert!((1000..4000).contains(&clone.root().unshared_bytes()));
}
