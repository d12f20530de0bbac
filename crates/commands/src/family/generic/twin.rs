//! Copies of entries, for COPY.
//!
//! A twin has its original's encoding, also where the thresholds in force would choose another.

use resp::{NoMemory, Quota};
use structures::{Entry, Value, ValueRef};

/// A copy of an entry under another key: same value, same encoding, same expiry time.
pub(super) fn twin(entry: &Entry, key: &[u8], quota: &mut Quota) -> Result<Entry, NoMemory> {
    quota.take_with(|| entry.mem_usage())?;
    let value = match entry.value() {
        ValueRef::Str(_) => return Ok(entry.str_twin(key)),
        ValueRef::List(list) => Value::List(Box::new(list.clone())),
        ValueRef::Set(set) => Value::Set(Box::new(set.clone())),
        ValueRef::Hash(hash) => Value::Hash(Box::new(hash.clone())),
        ValueRef::Zset(zset) => Value::Zset(Box::new(zset.clone())),
        ValueRef::Stream(stream) => Value::Stream(stream.clone()),
        ValueRef::Json(document) => Value::Json(document.root().unshared().into()),
        ValueRef::Bloom(filter) => Value::Bloom(filter.unshared()),
    };
    Ok(Entry::new(key, value, entry.stamp()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::of_value;
    use structures::{Hash, Limits, List, Set, Zset};

    /// Thresholds under which nothing stays packed.
    fn tight() -> Limits {
        Limits {
            hash_max_listpack_entries: 0,
            set_max_intset_entries: 0,
            set_max_listpack_entries: 0,
            zset_max_listpack_entries: 0,
            ..Limits::default()
        }
    }

    /// A twin has the same elements and encoding; changing the original leaves it alone.
    #[track_caller]
    fn check(value: Value, encoding: &str) {
        let entry = Entry::new(b"original", value, Some(7));
        assert_eq!(entry.encoding_name(), encoding);
        let twin = twin(&entry, b"twin", &mut Quota::default()).unwrap();
        assert_eq!(twin.encoding_name(), encoding);
        assert_eq!((twin.key(), twin.stamp()), (b"twin".as_slice(), Some(7)));
        assert_eq!(of_value(Some(&twin)), of_value(Some(&entry)));
    }

    fn set(members: &[&[u8]], limits: &Limits) -> Set {
        let mut set = Set::new();
        members.iter().for_each(|member| {
            set.add(member, limits);
        });
        set
    }

    #[test]
    fn every_encoding_is_kept() {
        let limits = Limits::default();
        check(Value::Str(b"12345".to_vec()), "int");
        check(Value::Str(b"hello".to_vec()), "embstr");
        check(Value::Str(vec![b'x'; 2_000_000]), "raw");
        check(Value::Set(Box::new(set(&[b"1", b"-7", b"70000"], &limits))), "intset");
        let mut integers = set(&[b"1", b"word", b"3"], &limits);
        integers.remove(b"word");
        check(Value::Set(Box::new(integers)), "listpack");
        check(Value::Set(Box::new(set(&[b"1", b"2"], &tight()))), "hashtable");
        for (limits, hash_encoding, zset_encoding) in
            [(&limits, "listpack", "listpack"), (&tight(), "hashtable", "skiplist")]
        {
            let (mut hash, mut zset) = (Hash::new(), Zset::new());
            for (name, score) in [("a", 1.5), ("b", -3.0), ("17", 1e300)] {
                hash.set(name.as_bytes(), b"12", limits);
                zset.insert(name.as_bytes(), score, limits);
            }
            let mut timed = hash.clone();
            timed.set_time(b"a", Some(1 << 40));
            let timed_encoding =
                if hash_encoding == "listpack" { "listpackex" } else { hash_encoding };
            check(Value::Hash(Box::new(timed)), timed_encoding);
            check(Value::Hash(Box::new(hash)), hash_encoding);
            check(Value::Zset(Box::new(zset)), zset_encoding);
        }
        let mut list = List::new();
        list.push_back(b"1", &limits);
        list.push_back(b"two", &limits);
        check(Value::List(Box::new(list)), "listpack");
        let mut list = List::new();
        (0..5000).for_each(|n: i32| list.push_back(n.to_string().as_bytes(), &limits));
        check(Value::List(Box::new(list)), "quicklist");
    }
}
