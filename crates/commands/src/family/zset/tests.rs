//! Tests of the zset commands: argument lists, replies and effects.

use crate::testkit::Kit;
use std::collections::BTreeMap;

const WRONG: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn additions() {
    Kit::default().check(&[
        ("ZADD z 1 a 2 b 1 a", ":2"),
        ("ZADD z CH 5 a 2 b 3 c", ":2"),
        ("ZADD z NX 9 a 9 d", ":1"),
        ("ZADD z xx ch 6 a 9 e", ":1"),
        ("ZADD z XX 1 none", ":0"),
        ("ZADD none XX 1 a", ":0"),
        ("EXISTS none", ":0"),
        ("ZADD z GT CH 5 a 7 b", ":1"),
        ("ZADD z LT CH 5 a 8 b", ":1"),
        ("ZADD z GT 1 f", ":1"),
        ("ZMSCORE z a b c d e f", "*6 $1 5 $1 7 $1 3 $1 9 $-1 $1 1"),
        ("ZADD z INCR 1.5 a", "$3 6.5"),
        ("ZADD z INCR NX 1 a", "$-1"),
        ("ZADD z INCR GT -1 a", "$-1"),
        ("ZADD z INCR XX 1 none", "$-1"),
        ("ZADD none INCR XX 1 a", "$-1"),
        ("ZADD z INCR 0 a", "$3 6.5"),
        ("ZINCRBY z -0.5 a", "$1 6"),
        ("ZINCRBY z inf g", "$3 inf"),
        ("ZINCRBY z -inf g", "-ERR resulting score is not a number (NaN)"),
        ("ZINCRBY z nx a", "-ERR syntax error"),
        ("ZINCRBY z x a", "-ERR value is not a valid float"),
        ("ZADD z NX XX 1 a", "-ERR XX and NX options at the same time are not compatible"),
        ("ZADD z GT LT 1 a", "-ERR GT, LT, and/or NX options at the same time are not compatible"),
        ("ZADD z NX LT 1 a", "-ERR GT, LT, and/or NX options at the same time are not compatible"),
        ("ZADD z INCR 1 a 2 b", "-ERR INCR option supports a single increment-element pair"),
        ("ZADD z 1 a 2", "-ERR syntax error"),
        ("ZADD z NX 1", "-ERR syntax error"),
        ("ZADD z 1 a x b", "-ERR value is not a valid float"),
        ("ZADD z nan a", "-ERR value is not a valid float"),
        ("SET s v", "+OK"),
        ("ZADD s 1 a", WRONG),
        ("ZADD s XX 1 a", WRONG),
        ("ZINCRBY s 1 a", WRONG),
    ]);
    Kit::resp3().check(&[
        ("ZADD z INCR 1.5 a", ",1.5"),
        ("ZADD z INCR NX 1 a", "_"),
        ("ZSCORE z a", ",1.5"),
        ("ZINCRBY z inf a", ",inf"),
    ]);
}

#[test]
fn scores_ranks_and_counts() {
    Kit::default().check(&[
        ("ZADD z 1 a 2 b 2.5 c 3 d", ":4"),
        ("ZCARD z", ":4"),
        ("ZCARD none", ":0"),
        ("ZSCORE z c", "$3 2.5"),
        ("ZSCORE z x", "$-1"),
        ("ZSCORE none x", "$-1"),
        ("ZMSCORE none a b", "*2 $-1 $-1"),
        ("ZRANK z c", ":2"),
        ("ZREVRANK z c", ":1"),
        ("ZRANK z x", "$-1"),
        ("ZRANK none x", "$-1"),
        ("ZRANK z c WITHSCORE", "*2 :2 $3 2.5"),
        ("ZREVRANK z a withscore", "*2 :3 $1 1"),
        ("ZRANK z x WITHSCORE", "*-1"),
        ("ZRANK none x WITHSCORE", "*-1"),
        ("ZRANK z c WITHSCORES", "-ERR syntax error"),
        ("ZRANK z c WITHSCORE x", "-ERR wrong number of arguments for 'zrank' command"),
        ("ZREVRANK z c WITHSCORE x", "-ERR wrong number of arguments for 'zrevrank' command"),
        ("ZCOUNT z 1 2", ":2"),
        ("ZCOUNT z (1 (3", ":2"),
        ("ZCOUNT z -inf +inf", ":4"),
        ("ZCOUNT z 3 1", ":0"),
        ("ZCOUNT none 1 2", ":0"),
        ("ZCOUNT z x 2", "-ERR min or max is not a float"),
        ("ZADD l 0 a 0 b 0 c", ":3"),
        ("ZLEXCOUNT l - +", ":3"),
        ("ZLEXCOUNT l [a (c", ":2"),
        ("ZLEXCOUNT l + -", ":0"),
        ("ZLEXCOUNT l a c", "-ERR min or max not valid string range item"),
        ("ZLEXCOUNT l -x +", "-ERR min or max not valid string range item"),
    ]);
    Kit::resp3().check(&[
        ("ZADD z 1 a", ":1"),
        ("ZRANK z a WITHSCORE", "*2 :0 ,1"),
        ("ZRANK z x WITHSCORE", "_"),
        ("ZMSCORE z a x", "*2 ,1 _"),
    ]);
}

#[test]
fn ranges() {
    const LIMIT: &str = "-ERR syntax error, LIMIT is only supported in combination with either \
        BYSCORE or BYLEX";
    Kit::default().check(&[
        ("ZADD z 1 a 2 b 3 c 4 d", ":4"),
        ("ZRANGE z 0 -1", "*4 $1 a $1 b $1 c $1 d"),
        ("ZRANGE z 1 2 WITHSCORES", "*4 $1 b $1 2 $1 c $1 3"),
        ("ZRANGE z 0 1 REV", "*2 $1 d $1 c"),
        ("ZRANGE z 5 9", "*0"),
        ("ZRANGE z (1 3 BYSCORE", "*2 $1 b $1 c"),
        ("ZRANGE z 3 (1 BYSCORE REV WITHSCORES", "*4 $1 c $1 3 $1 b $1 2"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT 1 2", "*2 $1 b $1 c"),
        ("ZRANGE z +inf -inf BYSCORE REV LIMIT 1 -1", "*3 $1 c $1 b $1 a"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT 9 2", "*0"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT -1 2", "*0"),
        ("ZRANGE z -inf +inf BYSCORE LIMIT 0 0", "*0"),
        ("ZRANGE z 0 -1 LIMIT 1 2", LIMIT),
        ("ZRANGE z 0 -1 LIMIT 1 -1", "*4 $1 a $1 b $1 c $1 d"),
        ("ZRANGE z 0 -1 LIMIT 1", "-ERR syntax error"),
        (
            "ZRANGE z - + BYLEX WITHSCORES",
            "-ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ),
        ("ZRANGE z 0 -1 BYLEX", "-ERR min or max not valid string range item"),
        ("ZRANGE z a b BYSCORE", "-ERR min or max is not a float"),
        ("ZRANGE z a b", "-ERR value is not an integer or out of range"),
        ("ZRANGE z 0 1 BYSCORE BYLEX", "-ERR syntax error"),
        ("ZRANGE none 0 -1", "*0"),
        ("ZREVRANGE z 0 1 WITHSCORES", "*4 $1 d $1 4 $1 c $1 3"),
        ("ZREVRANGE z 0 1 REV", "-ERR syntax error"),
        ("ZRANGEBYSCORE z 2 (4", "*2 $1 b $1 c"),
        ("ZRANGEBYSCORE z 2 3 WITHSCORES LIMIT 1 5", "*2 $1 c $1 3"),
        ("ZRANGEBYSCORE z 2 3 BYSCORE", "-ERR syntax error"),
        ("ZREVRANGEBYSCORE z 3 1", "*3 $1 c $1 b $1 a"),
        ("ZREVRANGEBYSCORE z 1 3", "*0"),
        ("SET s v", "+OK"),
        ("ZRANGE s 0 -1", WRONG),
        ("ZADD l 0 a 0 b 0 c 0 d", ":4"),
        ("ZRANGEBYLEX l [b +", "*3 $1 b $1 c $1 d"),
        ("ZRANGEBYLEX l - (c LIMIT 1 9", "*1 $1 b"),
        ("ZREVRANGEBYLEX l (d [b", "*2 $1 c $1 b"),
        ("ZRANGE l + [c BYLEX REV", "*2 $1 d $1 c"),
    ]);
    Kit::resp3().check(&[
        ("ZADD z 1 a 2 b", ":2"),
        ("ZRANGE z 0 -1 WITHSCORES", "*2 *2 $1 a ,1 *2 $1 b ,2"),
        ("ZRANGE z 0 -1", "*2 $1 a $1 b"),
    ]);
}

#[test]
fn stored_ranges() {
    Kit::default().check(&[
        ("ZADD z 1 a 2 b 3 c 4 d", ":4"),
        ("ZRANGESTORE y z 1 2", ":2"),
        ("ZRANGE y 0 -1 WITHSCORES", "*4 $1 b $1 2 $1 c $1 3"),
        ("ZRANGESTORE y z 4 (1 BYSCORE REV LIMIT 0 2", ":2"),
        ("ZRANGE y 0 -1", "*2 $1 c $1 d"),
        ("ZRANGESTORE z z 0 0", ":1"),
        ("ZCARD z", ":1"),
        ("ZRANGESTORE y none 0 -1", ":0"),
        ("EXISTS y", ":0"),
        ("ZRANGESTORE y z 0 -1 WITHSCORES", "-ERR syntax error"),
        ("SET s v", "+OK"),
        ("ZRANGESTORE y s 0 -1", WRONG),
        ("ZRANGESTORE s z 0 -1", ":1"),
        ("TYPE s", "+zset"),
    ]);
}

#[test]
fn removals() {
    Kit::default().check(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g", ":7"),
        ("ZREM z a x", ":1"),
        ("ZREM none a", ":0"),
        ("ZREMRANGEBYRANK z 0 1", ":2"),
        ("ZREMRANGEBYRANK z 5 9", ":0"),
        ("ZREMRANGEBYRANK z 0 x", "-ERR value is not an integer or out of range"),
        ("ZREMRANGEBYSCORE z (4 5", ":1"),
        ("ZREMRANGEBYSCORE z x 5", "-ERR min or max is not a float"),
        ("ZRANGE z 0 -1", "*3 $1 d $1 f $1 g"),
        ("ZREMRANGEBYRANK z 0 -1", ":3"),
        ("EXISTS z", ":0"),
        ("ZADD l 0 a 0 b 0 c", ":3"),
        ("ZREMRANGEBYLEX l (a [b", ":1"),
        ("ZREMRANGEBYLEX l a b", "-ERR min or max not valid string range item"),
        ("ZREMRANGEBYLEX l - +", ":2"),
        ("EXISTS l", ":0"),
    ]);
}

#[test]
fn pops() {
    let table = [
        ("ZADD z 1 a 2 b 3 c 4 d 5 e", ":5"),
        ("ZPOPMIN z 0", "*0"),
        ("ZPOPMIN none", "*0"),
        ("ZPOPMIN none 3", "*0"),
        ("ZPOPMIN z -1", "-ERR value is out of range, must be positive"),
        ("ZPOPMIN z 1 2", "-ERR syntax error"),
    ];
    let mut two = Kit::default();
    two.check(&table);
    two.check(&[
        ("ZPOPMIN z", "*2 $1 a $1 1"),
        ("ZPOPMAX z 2", "*4 $1 e $1 5 $1 d $1 4"),
        ("ZPOPMIN z 9", "*4 $1 b $1 2 $1 c $1 3"),
        ("EXISTS z", ":0"),
    ]);
    let mut three = Kit::resp3();
    three.check(&table);
    three.check(&[
        ("ZPOPMIN z", "*2 $1 a ,1"),
        ("ZPOPMAX z 2", "*2 *2 $1 e ,5 *2 $1 d ,4"),
        ("BZPOPMIN none z 0", "*3 $1 z $1 b ,2"),
        ("ZMPOP 1 z MAX", "*2 $1 z *1 *2 $1 c ,3"),
        ("ZMPOP 1 z MAX", "_"),
    ]);
}

#[test]
fn pops_from_several_keys() {
    let mut kit = Kit::default();
    kit.check(&[
        ("ZADD b 1 x 2 y 3 z 4 w", ":4"),
        ("ZMPOP 2 a b MIN", "*2 $1 b *1 *2 $1 x $1 1"),
        ("ZMPOP 2 a b max COUNT 2", "*2 $1 b *2 *2 $1 w $1 4 *2 $1 z $1 3"),
        ("BZPOPMAX a b 0", "*3 $1 b $1 y $1 2"),
        ("ZMPOP 2 a b MIN", "*-1"),
        ("ZMPOP 0 a MIN", "-ERR numkeys should be greater than 0"),
        ("ZMPOP 1 a LEFT", "-ERR syntax error"),
        ("ZMPOP 2 a MIN", "-ERR syntax error"),
        ("ZMPOP 1 a MIN COUNT 0", "-ERR count should be greater than 0"),
        ("SET s v", "+OK"),
        ("ZMPOP 2 s b MIN", WRONG),
        ("BZPOPMIN s 0", WRONG),
        ("BZPOPMIN a x", "-ERR timeout is not a float or out of range"),
        ("BZMPOP -1 1 a MIN", "-ERR timeout is negative"),
    ]);
    let block = kit.line("BZPOPMIN a b 0").block.unwrap();
    assert_eq!((block.keys.len(), block.until, block.null_array), (2, None, true));
    assert_eq!(kit.line("BZMPOP 1 1 a MIN").block.unwrap().keys.len(), 1);
    kit.env.may_block = false;
    kit.check(&[("BZPOPMAX a 0", "*-1"), ("BZMPOP 0 1 a MAX", "*-1")]);
}

#[test]
fn algebra() {
    Kit::default().check(&[
        ("ZADD a 1 x 2 y", ":2"),
        ("ZADD b 3 y 4 z", ":2"),
        ("SADD s y z", ":2"),
        ("SET t v", "+OK"),
        ("ZUNION 2 a b", "*3 $1 x $1 z $1 y"),
        ("ZUNION 2 a b WITHSCORES", "*6 $1 x $1 1 $1 z $1 4 $1 y $1 5"),
        ("ZUNION 2 a b WEIGHTS 2 0.5 WITHSCORES", "*6 $1 x $1 2 $1 z $1 2 $1 y $3 5.5"),
        ("ZUNION 2 a b aggregate max WITHSCORES", "*6 $1 x $1 1 $1 y $1 3 $1 z $1 4"),
        ("ZUNION 2 b none WITHSCORES", "*4 $1 y $1 3 $1 z $1 4"),
        ("ZUNION 1 s WITHSCORES", "*4 $1 y $1 1 $1 z $1 1"),
        ("ZINTER 2 a b WITHSCORES", "*2 $1 y $1 5"),
        ("ZINTER 2 a b AGGREGATE MIN WITHSCORES", "*2 $1 y $1 2"),
        ("ZINTER 2 a s WEIGHTS 1 10 WITHSCORES", "*2 $1 y $2 12"),
        ("ZINTER 2 a none", "*0"),
        ("ZINTER 2 a a WITHSCORES", "*4 $1 x $1 2 $1 y $1 4"),
        ("ZDIFF 2 a b WITHSCORES", "*2 $1 x $1 1"),
        ("ZDIFF 2 a s", "*1 $1 x"),
        ("ZDIFF 3 a none a", "*0"),
        ("ZDIFF 2 none a", "*0"),
        ("ZINTERCARD 2 b s", ":2"),
        ("ZINTERCARD 2 b s LIMIT 1", ":1"),
        ("ZINTERCARD 2 b s LIMIT 0", ":2"),
        ("ZADD i inf x", ":1"),
        ("ZADD j -inf x", ":1"),
        ("ZUNION 2 i j WITHSCORES", "*2 $1 x $1 0"),
        ("ZUNION 1 i WEIGHTS 0 WITHSCORES", "*2 $1 x $1 0"),
        ("ZUNIONSTORE d 2 a b", ":3"),
        ("ZINTERSTORE d 2 d b", ":2"),
        ("ZRANGE d 0 -1 WITHSCORES", "*4 $1 y $1 8 $1 z $1 8"),
        ("ZDIFFSTORE d 2 d a", ":1"),
        ("ZINTERSTORE d 2 d none", ":0"),
        ("EXISTS d", ":0"),
    ]);
}

#[test]
fn algebra_errors() {
    Kit::default().check(&[
        ("SET t v", "+OK"),
        ("ZUNION 0 a", "-ERR at least 1 input key is needed for 'zunion' command"),
        ("ZINTERCARD -1 a", "-ERR at least 1 input key is needed for 'zintercard' command"),
        ("ZUNIONSTORE d 0 a", "-ERR at least 1 input key is needed for 'zunionstore' command"),
        ("ZUNION x a", "-ERR value is not an integer or out of range"),
        ("ZUNION 2 a", "-ERR syntax error"),
        ("ZUNION 1 a WEIGHTS", "-ERR syntax error"),
        ("ZUNION 1 a WEIGHTS x", "-ERR weight value is not a float"),
        ("ZUNION 1 a AGGREGATE avg", "-ERR syntax error"),
        ("ZUNION 1 a LIMIT 1", "-ERR syntax error"),
        ("ZUNIONSTORE d 1 a WITHSCORES", "-ERR syntax error"),
        ("ZDIFF 1 a WEIGHTS 1", "-ERR syntax error"),
        ("ZDIFF 1 a AGGREGATE SUM", "-ERR syntax error"),
        ("ZINTERCARD 1 a WITHSCORES", "-ERR syntax error"),
        ("ZINTERCARD 1 a LIMIT x", "-ERR LIMIT can't be negative"),
        // A wrong type is found before a wrong option.
        ("ZUNION 1 t WEIGHTS x", WRONG),
        ("ZINTER 2 a t", WRONG),
    ]);
}

/// Both ways to compute a difference give the same.
#[test]
fn a_difference_of_many_sets() {
    let mut kit = Kit::default();
    let pairs: String = (0..400).map(|n| format!(" {n} m{n}")).collect();
    kit.line(&format!("ZADD a{pairs}"));
    for n in 0..8 {
        kit.line(&format!("SADD s{n} m{} m{}", n, 100 + n));
    }
    kit.check(&[
        ("ZDIFFSTORE d 9 a s0 s1 s2 s3 s4 s5 s6 s7", ":384"),
        ("SUNIONSTORE u s0 s1 s2 s3 s4 s5 s6 s7", ":16"),
        ("ZDIFFSTORE e 2 a u", ":384"),
        ("ZDIFF 2 d e", "*0"),
        ("ZINTERCARD 2 d e", ":384"),
        ("ZSCORE d m399", "$3 399"),
    ]);
}

#[test]
fn encodings() {
    let mut kit = Kit::default();
    kit.env.limits.zset_max_listpack_entries = 3;
    kit.check(&[
        ("ZADD z 1 a 2 b 3 c", ":3"),
        ("OBJECT ENCODING z", "$8 listpack"),
        ("ZADD z 4 d", ":1"),
        ("OBJECT ENCODING z", "$8 skiplist"),
        ("ZRANGEBYSCORE z (1 3", "*2 $1 b $1 c"),
        ("ZRANGESTORE y z 0 2", ":3"),
        ("OBJECT ENCODING y", "$8 listpack"),
        ("ZUNIONSTORE y 1 z", ":4"),
        ("OBJECT ENCODING y", "$8 skiplist"),
        ("ZINTERSTORE y 2 z y", ":4"),
        ("ZREM z a", ":1"),
        ("ZINTERSTORE y 2 z y", ":3"),
        ("OBJECT ENCODING y", "$8 listpack"),
    ]);
    let long = "m".repeat(65);
    kit.line(&format!("ZADD l 1 {long}"));
    kit.check(&[("OBJECT ENCODING l", "$8 skiplist")]);
}

#[test]
fn scans_show_scores_as_stored() {
    let mut kit = Kit::resp3();
    kit.check(&[
        ("ZSCAN none 0", "*2 $1 0 *0"),
        ("ZADD z 0.1 a 2 b", ":2"),
        ("ZSCAN z 0", "*2 $1 0 *4 $1 a $3 0.1 $1 b $1 2"),
        ("ZSCAN z 0 MATCH b", "*2 $1 0 *2 $1 b $1 2"),
        ("ZSCAN z x", "-ERR invalid cursor"),
        ("ZSCAN z 0 FOO", "-ERR syntax error"),
    ]);
    kit.env.limits.zset_max_listpack_entries = 0;
    kit.check(&[
        ("ZADD big 0.1 a", ":1"),
        ("ZSCAN big 0", "*2 $1 0 *2 $1 a $19 0.10000000000000001"),
    ]);
}

#[test]
fn random_members() {
    Kit::default().check(&[
        ("ZRANDMEMBER none", "$-1"),
        ("ZRANDMEMBER none 3", "*0"),
        ("ZADD z 1 a 2 b", ":2"),
        ("ZRANDMEMBER z 0", "*0"),
        ("ZRANDMEMBER z 5", "*2 $1 a $1 b"),
        ("ZRANDMEMBER z 5 WITHSCORES", "*4 $1 a $1 1 $1 b $1 2"),
        ("ZRANDMEMBER z 5 FOO", "-ERR syntax error"),
        ("ZRANDMEMBER z 5 WITHSCORES FOO", "-ERR syntax error"),
        ("ZRANDMEMBER z x", "-ERR value is not an integer or out of range"),
        ("ZRANDMEMBER z -9223372036854775807 WITHSCORES", "-ERR value is out of range"),
        (
            "ZRANDMEMBER z -9223372036854775808",
            "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        ),
        ("ZREM z b", ":1"),
        ("ZRANDMEMBER z", "$1 a"),
        ("ZRANDMEMBER z -2 WITHSCORES", "*4 $1 a $1 1 $1 a $1 1"),
    ]);
    Kit::resp3().check(&[
        ("ZADD z 1 a 2 b", ":2"),
        ("ZRANDMEMBER z 5 WITHSCORES", "*2 *2 $1 a ,1 *2 $1 b ,2"),
    ]);
}

#[test]
fn random_members_are_chosen_fairly() {
    for packed in [0, 128] {
        for (line, picks) in
            [("ZRANDMEMBER z 4", 4), ("ZRANDMEMBER z 15", 15), ("ZRANDMEMBER z -10", 10)]
        {
            let mut kit = Kit::default();
            kit.env.limits.zset_max_listpack_entries = packed;
            let all: String = (0..20).map(|n| format!(" {n} m{n}")).collect();
            kit.line(&format!("ZADD z{all}"));
            let mut hits: BTreeMap<String, usize> = BTreeMap::new();
            for _ in 0..6000 / picks {
                let reply = kit.line(line).reply;
                let drawn = reply.split(' ').filter(|word| word.starts_with('m'));
                drawn.for_each(|member| *hits.entry(member.to_owned()).or_default() += 1);
            }
            assert_eq!(hits.len(), 20);
            // 300 expected; the deviation is below 18, so that six of it are never seen.
            assert!(hits.values().all(|hit| (195..405).contains(hit)), "{line} {hits:?}");
        }
    }
}

#[test]
fn what_goes_on_the_log() {
    Kit::default().check_effects(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f", "ZADD z 1 a 2 b 3 c 4 d 5 e 6 f"),
        ("ZADD z 1 a", ""),
        ("ZADD z NX 7 a", ""),
        ("ZINCRBY z 0 a", ""),
        ("ZINCRBY z 1 a", "ZINCRBY z 1 a"),
        ("ZPOPMIN z", "ZPOPMIN z"),
        ("ZPOPMIN none", ""),
        ("BZPOPMAX none z 1", "ZPOPMAX z"),
        ("ZMPOP 2 none z MIN", "ZPOPMIN z 1"),
        ("BZMPOP 1 1 z MAX COUNT 2", "ZPOPMAX z 2"),
        ("BZMPOP 1 1 z MAX COUNT 2", "ZPOPMAX z 1"),
        ("BZMPOP 1 1 z MAX COUNT 2", ""),
        ("ZREM z a", ""),
        ("ZUNIONSTORE d 1 z", ""),
        ("ZADD z 1 a", "ZADD z 1 a"),
        ("ZUNIONSTORE d 1 z", "ZUNIONSTORE d 1 z"),
        ("ZRANGESTORE d none 0 -1", "ZRANGESTORE d none 0 -1"),
        ("ZRANGESTORE d none 0 -1", ""),
    ]);
}

#[test]
fn events_and_counts() {
    Kit::default().check_events(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f", "zadd z", 6),
        ("ZADD z 2 a 7 g 2 b", "zadd z", 2),
        ("ZADD z INCR 1 a", "zincr z", 1),
        ("ZINCRBY z 1 a", "zincr z", 1),
        ("ZINCRBY z 0 a", "", 0),
        ("ZREM z a x b", "zrem z", 2),
        ("ZREMRANGEBYRANK z 0 0", "zremrangebyrank z", 1),
        ("ZREMRANGEBYSCORE z 4 5", "zremrangebyscore z", 2),
        ("ZPOPMAX z", "zpopmax z", 1),
        ("ZUNIONSTORE u 1 z", "zunionstore u", 1),
        ("ZINTERSTORE u 1 z", "overwritten u, zinterstore u", 1),
        ("ZDIFFSTORE u 1 z", "overwritten u, zdiffstore u", 1),
        ("ZRANGESTORE u z 0 -1", "overwritten u, zrangestore u", 1),
        ("ZDIFFSTORE u 1 none", "del u", 1),
        ("ZREMRANGEBYLEX z - +", "zremrangebylex z, del z", 1),
        ("ZADD z 1 a", "zadd z", 1),
        ("BZPOPMIN z 0", "zpopmin z, del z", 1),
    ]);
}
