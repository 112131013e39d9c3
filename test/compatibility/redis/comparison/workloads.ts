import { type Random, seededRandom } from '../../../../src/base/platform/random.ts'

// Random commands whose replies depend on neither the clock nor chance. In a template, `a|b` is a
// choice, `[a b]` is optional, `{a b}` is repeated, and `%name` is a value from VALUES.

type Draw = (random: Random) => string

const pick = <T>(random: Random, items: readonly T[]): T => items[random.below(items.length)] as T
const oneOf =
  (text: string): Draw =>
  (random) =>
    pick(random, text.split(' '))
const between =
  (min: number, max: number): Draw =>
  (random) =>
    `${min + random.below(max - min)}`
const mostly =
  (usual: Draw, rare: Draw): Draw =>
  (random) =>
    (random.below(12) ? usual : rare)(random)
const degrees =
  (max: number): Draw =>
  (random) =>
    `${(random.below(2e6) / 1e6 - 1) * max}`

const ODD_INTEGERS = oneOf(
  'x 1.5 +1 01 -0 9223372036854775807 9223372036854775808 -9223372036854775807'
)
const member = mostly(between(0, 12), (random) => `m\xff${random.below(5)}`.repeat(random.below(9)))
const score = mostly(
  between(-5, 9),
  oneOf('inf -inf nan x .5 0.1 1e3 1e21 1.5e-7 12345.6789012 0x10')
)
const id = mostly((random) => `${random.below(40)}-${random.below(2)}`, oneOf('0 7 x 1-x - +'))

const VALUES: Readonly<Record<string, Draw>> = {
  key: mostly(oneOf('a b c'), oneOf('absent other')),
  target: oneOf('a b c'),
  member,
  wide: (random) => `w${random.below(3000)}`,
  long: (random) => `${random.below(99)}`.repeat(random.below(3000)),
  text: (random) =>
    String.fromCharCode(...random.bytes(random.below(12)).map((byte) => byte & 0xc3)),
  int: mostly(between(-6, 12), ODD_INTEGERS),
  count: between(0, 5),
  index: between(-400, 400),
  offset: mostly(between(0, 90), oneOf('-1 x 65530 524287 600000')),
  float: mostly(degrees(1000), oneOf('0.1 1e30 1e-20 inf x 3')),
  score,
  bound: mostly(score, (random) => `(${score(random)}`),
  lex: mostly((random) => pick(random, ['[', '(']) + member(random), oneOf('- + - + x')),
  seconds: mostly(between(9e9, 9e9 + 4), oneOf('0 -1 x 9223372036854775807')),
  ms: mostly(between(9e12, 9e12 + 4000), oneOf('0 -1 x')),
  type: mostly(oneOf('i1 u1 i5 u7 i8 u16 i33 u63 i64'), oneOf('u64 i0 x')),
  id,
  edge: mostly(id, (random) => `(${id(random)}`),
  group: mostly(oneOf('g gg'), oneOf('none')),
  consumer: oneOf('x y z'),
  longitude: mostly(degrees(3), degrees(190)),
  latitude: mostly(degrees(3), degrees(70)),
  size: between(-5, 600),
  unit: mostly(oneOf('km MI'), oneOf('m ft x')),
  pattern: oneOf('* 1* ? [0-4] [^1]* *1*1 \\1 [5-2 m*[\\0]'),
  end: mostly(oneOf('LEFT right'), oneOf('x'))
}

const ANY_TYPE = `del|unlink %target; exists|touch {%key}; type|persist|expiretime|pexpiretime %key
  rename|renamenx %target %target; copy %target %target [db 0|1|16] [replace]; move %target 0|1|x
  expireat %target %seconds [nx|xx|gt|lt] [xx|gt|x]; pexpireat %target %ms`

const TEMPLATES = {
  strings: `get|strlen|getdel|incr|decr %key; mget {%key}; mset|msetnx {%target %member} [a]
    set %target %member [nx|xx] [get] [keepttl|nx] [exat %seconds]
    setnx|getset|append %target %text
    set %target %int [pxat %ms]; getex %key [persist] [exat %seconds]; setex|psetex %key 0|x a
    incrby|decrby %key %int; incrbyfloat %key %float; getrange|substr %key %int %int
    setrange %key %count|-1 %text; lcs %key %key [len] [idx] [minmatchlen %int] [withmatchlen]`,
  bitmaps: `setbit %key %offset 0|1|1|2; getbit %key %offset; set|append %target %text; strlen %key
    bitcount %key [%index %index byte|bit]; bitpos %key 0|1|2 [%index] [%index]
    bitpos %key 0|1 %index %index bit; bitop and|or|xor|not %target {%key}; getrange %key -20 -1
    bitfield %key {overflow wrap|sat|fail set|incrby %type %offset|#2 %index} [get %type %offset]
    bitfield_ro %key {get %type %offset} [set u1 0 0]; setrange %key %offset %long`,
  hashes: `hset|hmset %key {%member %int} [x]; hsetnx %key %member %text; hdel|hmget %key {%member}
    hget|hexists|hstrlen %key %member; hlen|hkeys|hvals|hgetall %key; hincrby %key %member %int
    hincrbyfloat %key %member %float; hscan %key 0|0|x [match %pattern] [count %int]
    hrandfield %key 0|500|x [withvalues|x]`,
  sets: `sadd|sadd|srem|smismember %key {%member}; scard|smembers %key; sismember %key %member
    smove %key %key %member; sinter|sunion|sdiff {%key}; spop|srandmember %key 0|500|x
    sinterstore|sunionstore|sdiffstore %target {%key}; sintercard 2|%int %key %key [limit %int]
    sort %key alpha [desc] [limit %index|0 %count]`,
  lists: `lpush|rpush|lpushx|rpushx %key {%member}; lpop|rpop %key [%int]; llen %key
    lindex %key %int; lrange|lrange|ltrim %key %int %int; lrem %key %int %member
    lset %key %count|-2|x %member
    linsert %key before|after|x %member %member; rpoplpush %key %key; lmove %key %key %end %end
    lpos %key %member [rank %int] [count %int] [maxlen %int]; rpush %key {%member %member}
    lmpop 2|%count %key %key %end [count %int]; blpop|brpop {%key} 0|0.1|-1|x
    blmove %key %key %end %end 0; brpoplpush %key %key 1; blmpop 0|x 2 %key %key %end [count %int]
    mset s1|s2|s3 %count; hset h1|h2|h3 f %count; sort %key alpha [desc] [store %target]
    sort|sort_ro %key [by s*|h*->f|x] [desc] [limit %count -1|%count] [get #] [get s*|h*->f|x]`,
  'sorted sets': `zadd %key [nx|xx] [gt|lt] [ch] [incr] {%score %member}; zadd %key {%score %member}
    zadd %key {%count %member}; zincrby %key %score %member; zrem|zmscore %key {%member}
    zcard %key; zscore %key %member; zrank|zrevrank %key %member [withscore|x]
    zrange|zrevrange %key %int %int [rev] [withscores]; zcount|zremrangebyscore %key %bound %bound
    zrange %key %bound %bound byscore [rev] [limit %int %int] [withscores]
    zrangebyscore|zrevrangebyscore %key %bound %bound [withscores] [limit %count %int]
    zrangestore %target %key %int %int [rev]; zremrangebyrank %key %int %int
    zpopmin|zpopmax %key [%int]; zmpop 2|%count %key %key min|max|x [count %int]
    bzpopmin|bzpopmax {%key} 0|-1; bzmpop 0 2 %key %key min|max [count %int]; sadd set {%member}
    zunion|zinter|zdiff 2 %key %key|set [weights 1|2|x 3|0.5] [aggregate sum|min|max] [withscores]
    zunionstore|zinterstore|zdiffstore %target 2|%count %key %key|set [aggregate min|max]
    zintercard 2|%count %key %key [limit %int]
    zadd small %count %member; zscan small|other 0 [match %pattern]
    sort %key by x [desc] [limit %count %count]; zrandmember %key 0|x [withscores]`,
  'equal scores': `zadd %key {0 %member}; zlexcount|zlexcount|zremrangebylex %key %lex %lex
    zrangebylex|zrevrangebylex %key %lex %lex [limit %count %int]
    zrange %key %lex %lex bylex [rev] [withscores]`,
  streams: `xadd %key [nomkstream] [maxlen|minid = 9|%int] %id|3-* {%member %text}; xlen %key
    xadd %key 9-*|20-*|39-* a b; xrange|xrevrange %key %edge|-|+ %edge|-|+ [count %int]
    xdel %key {%id}; xtrim %key maxlen|minid %int [limit %int]; xinfo stream|groups|x %key
    xsetid %key %id [entriesadded %index] [maxdeletedid %id]
    xread [count %int] [block 0|-1] streams %key %key 0|20-1|x $|9|> [x]`,
  'consumer groups': `xadd %key 9-* a %member; xadd %target 9-* b c; xdel %key 9-1|9-4|9-6
    xgroup create %key %group 0|$|%id [mkstream]; xgroup setid %key %group 0|$|9-3
    xgroup destroy %key gg; xgroup createconsumer|delconsumer %key %group %consumer
    xreadgroup group %group %consumer [count %int] [noack] streams %key >|>|0|9-2
    xreadgroup group g %consumer [block 0] streams a b > >; xack %key %group {9-0|9-2|9-5|%id}
    xpending %key %group; xpending %key %group -|(9-1 +|9-5 %int [%consumer]
    xclaim %key %group %consumer 0 {9-0|9-1|9-3} [force] [justid] [retrycount %count] [lastid 9-2]
    xautoclaim %key %group %consumer 0|9999999 -|9-2 [count %int] [justid]
    xinfo groups %key; xinfo consumers %key %group`,
  geo: `geoadd %key [nx|xx] [ch] {%longitude %latitude %member}; geopos|geohash %key {%member}
    geodist %key %member %member [%unit]; zrange %key 0 -1 withscores
    georadius|georadius_ro %key %longitude %latitude %size %unit asc [withdist] [store %target]
    georadiusbymember|georadiusbymember_ro %key %member 300 km desc [withcoord] [count %int]
    geosearch %key fromlonlat %longitude %latitude bybox %size %size %unit asc [withhash]
    geosearchstore %target %key [frommember %member] byradius %size %unit [count %count]`,
  hyperloglogs: `pfadd %key {%wide %text %long}; pfadd %key [%member]; pfcount|pfmerge {%key}
    pfadd %key {%wide %wide %wide %wide %wide %wide %wide %wide}`,
  'large collections': `lpush|rpush l {%wide %wide %wide}; linsert l after %wide %long
    lrem l 0 %wide
    lrange l %index %index; lpop|rpop l %count; lset l %index %long; lpos l %wide rank -1
    zadd z {%index %wide %index %wide}; zrank z %wide; zrem z {%wide}; zremrangebyrank z 90 92
    zrange z %index %index byscore limit %count 9; hset h {%wide %wide|%long}; hdel|hmget h {%wide}
    sadd s {%wide %wide}; srem|smismember s {%wide}; zintercard 2 s z; zpopmax z`
}

export type Workload = keyof typeof TEMPLATES

export const WORKLOADS = Object.keys(TEMPLATES) as Workload[]

export function generateCommands(workload: Workload, seed: number, count: number): string[][] {
  const random = seededRandom(`${workload}/${seed}`)
  const holdsStrings = ['strings', 'bitmaps', 'hyperloglogs'].includes(workload)
  const wrongType = [holdsStrings ? 'sadd' : 'set', 'other', 'x']
  const commands = Array.from({ length: count }, () => {
    const templates = random.below(15) === 0 ? ANY_TYPE : TEMPLATES[workload]
    return expand(pick(random, templates.split(/[;\n]/)), random)
  })
  return [wrongType, ...commands]
}

function expand(template: string, random: Random): string[] {
  return template
    .replace(/\[(.*?)\]/g, (_, part) => (random.below(3) === 0 ? part : ''))
    .replace(/\{(.*?)\}/g, (_, part) => `${part} `.repeat(1 + random.below(4)))
    .trim()
    .split(/ +/)
    .map((choices) => pick(random, choices.split('|')))
    .map((word) => (word.startsWith('%') ? (VALUES[word.slice(1)] as Draw)(random) : word))
}
