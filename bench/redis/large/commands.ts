import type { Data } from './data.ts'

/**
 * The commands of the benchmark, in their order. `;` separates commands. `MULTI … EXEC` and the
 * commands that `&` joins are measured together. See `expand` for the placeholders.
 */
const READS = {
  keys: `DBSIZE; INFO all; RANDOMKEY; KEYS *; KEYS key:99999*; KEYS *none; SCAN 0 COUNT %all;
    SCAN 0 COUNT %all TYPE list; EXISTS @keys; TOUCH @keys; MGET @keys; WATCH @keys & UNWATCH;
    MULTI & DBSIZE & EXEC; MULTI & RANDOMKEY & EXEC; MULTI & KEYS * & EXEC;
    MULTI & SCAN 0 & SCAN 0 & EXEC;
    MULTI & DISCARD; EVAL #call 0 DBSIZE; EVAL_RO #call 0 KEYS *;
    EVAL #call 0 RANDOMKEY; EVAL #call 0 SCAN 0 COUNT 1000; SCRIPT LOAD #call;
    EVALSHA #sha 0 LRANGE list 0 -1; EVALSHA_RO #sha 0 HGETALL hash; FUNCTION LOAD #library;
    FCALL call 0 SMEMBERS set; FCALL_RO call 0 ZRANGE zset 0 -1`,
  generic: ['list', 'hash', 'set', 'zset', 'stream', 'string']
    .map(
      (key) => `TYPE ${key}; OBJECT ENCODING ${key}; MEMORY USAGE ${key} SAMPLES 0; DUMP ${key};
      COPY ${key} copy REPLACE; MOVE ${key} 2 & SELECT 2 & MOVE ${key} 0 & SELECT 0;
      RENAME ${key} other & RENAMENX other ${key};
      RENAME ${key} {far} & RENAME {far} ${key}; EXPIRE ${key} 9000 & PERSIST ${key}`
    )
    .join(';'),
  expiry: `PEXPIRE hash 9000000; EXPIREAT hash 4000000000; PEXPIREAT hash 4000000000000; TTL hash;
    PTTL hash; EXPIRETIME hash; PEXPIRETIME hash; PERSIST hash; RESTORE copy 0 #dump REPLACE`,
  string: `GET string; GETEX string; GETRANGE string 0 -1; SUBSTR string 0 -1; STRLEN string;
    LCS string string; BITCOUNT string; BITPOS string 1; GETBIT string 9; BITOP NOT copy string;
    BITOP XOR copy string string; BITFIELD_RO string GET u8 9; PFCOUNT hll; PFMERGE union hll`,
  list: `LLEN list; LINDEX list %half; LRANGE list 0 -1; LPOS list none; LPOS list none RANK -1;
    SORT_RO list ALPHA; SORT list ALPHA LIMIT 0 10; SORT list BY key:* GET key:*;
    SORT list ALPHA STORE copy`,
  hash: `HLEN hash; HGET hash m1; HEXISTS hash m1; HSTRLEN hash m1; HMGET hash @members;
    HGETALL hash; HKEYS hash; HVALS hash; HSCAN hash 0 COUNT %all; HRANDFIELD hash %half WITHVALUES;
    HRANDFIELD hash -%all; HTTL hash FIELDS %many @members; HPTTL hash FIELDS 1 m1;
    HEXPIRETIME hash FIELDS 1 m1; HPEXPIRETIME hash FIELDS 1 m1`,
  set: `SCARD set; SISMEMBER set m1; SMISMEMBER set @members; SMEMBERS set; SSCAN set 0 COUNT %all;
    SRANDMEMBER set %half; SRANDMEMBER set -%all; SINTER set set; SINTERCARD 2 set set;
    SUNION set {far}; SDIFF set none; SINTERSTORE copy set set; SUNIONSTORE {far} set;
    SDIFFSTORE copy set none; SORT set ALPHA LIMIT 0 1`,
  zset: `ZCARD zset; ZSCORE zset m1; ZMSCORE zset @members; ZRANK zset m1; ZREVRANK zset m1;
    ZCOUNT zset -inf +inf; ZLEXCOUNT zset - +; ZRANGE zset 0 -1 WITHSCORES; ZREVRANGE zset 0 -1;
    ZRANGEBYSCORE zset -inf +inf LIMIT %half 10; ZREVRANGEBYSCORE zset +inf -inf;
    ZRANGEBYLEX zset - +; ZREVRANGEBYLEX zset + - LIMIT %half 10; ZSCAN zset 0 COUNT %all;
    ZRANDMEMBER zset %half WITHSCORES; ZRANGESTORE copy zset 0 -1; ZUNION 2 zset set;
    ZINTER 2 zset set; ZINTERCARD 2 zset set; ZDIFF 2 zset set; ZUNIONSTORE copy 1 zset;
    ZINTERSTORE copy 2 zset zset; ZDIFFSTORE copy 2 zset none`,
  geo: `GEOPOS zset @members; GEOHASH zset m1; GEODIST zset m1 m2; GEORADIUS zset 0 0 30000 km;
    GEORADIUS_RO zset 0 0 30000 km COUNT 10; GEORADIUSBYMEMBER zset m1 1 km COUNT 10 ANY;
    GEORADIUSBYMEMBER_RO zset m1 1 km WITHCOORD;
    GEOSEARCH zset FROMMEMBER m1 BYBOX 9 9 km ASC COUNT 10;
    GEOSEARCHSTORE copy zset FROMMEMBER m1 BYRADIUS 9 km`,
  stream: `XLEN stream; XRANGE stream - +; XREVRANGE stream + -; XREAD STREAMS stream 0;
    XINFO STREAM stream; XINFO STREAM stream FULL COUNT 0`
}

const WRITES = {
  string: `SET a 1; SETNX b 1; SETEX c 900 1; PSETEX c 900000 1; INCR a; INCRBY a 2; DECR a;
    DECRBY a 2; INCRBYFLOAT a 0.5; GETSET a 1; DELIFEQ a 1; DELEX b; MSETNX @pairs; MSET @pairs;
    DEL @members; UNLINK @keys; APPEND string x; SETRANGE string 9 x; SETBIT string 9 1;
    BITFIELD string INCRBY u8 9 1; PFADD hll @members; GETDEL string`,
  list: `LPUSH list @members; RPUSH list a; LPUSHX list a; RPUSHX list a; LSET list %half a;
    LINSERT list BEFORE none a; LREM list 0 a; LMOVE list list LEFT RIGHT; RPOPLPUSH list {far};
    BLMOVE list list LEFT RIGHT 1; BRPOPLPUSH list list 1; BLPOP list 1; BRPOP list 1;
    LPOP list %all; LPOP list %third; RPOP list %many; LMPOP 1 list LEFT COUNT %many;
    BLMPOP 1 1 list RIGHT COUNT %many; LTRIM list 0 9`,
  hash: `HSET hash @pairs; HMSET hash a 1; HSETNX hash b 1; HINCRBY hash a 1;
    HINCRBYFLOAT hash a 0.5; HEXPIRE hash 900 FIELDS %many @members; HPEXPIRE hash 1 FIELDS 1 a;
    HEXPIREAT hash 4000000000 FIELDS 1 b; HPEXPIREAT hash 4000000000000 FIELDS 1 b;
    HGETEX hash EX 900 FIELDS 1 b; HSETEX hash EX 900 FIELDS 1 c 1;
    HPERSIST hash FIELDS %many @members; HDEL hash @members; DEL hash`,
  set: `SADD set @members; SMOVE set {far}set m1; SPOP set; SPOP set %third; SREM set @members;
    SPOP set %all; UNLINK set`,
  zset: `ZADD zset 1 a; ZINCRBY zset 1 a; GEOADD zset 1 1 b; ZREM zset @members; BZPOPMIN zset 1;
    BZPOPMAX zset 1; ZPOPMIN zset %third; ZPOPMAX zset %many; ZMPOP 1 zset MIN COUNT %many;
    BZMPOP 1 1 zset MAX COUNT %many; ZREMRANGEBYSCORE zset -inf %half;
    ZREMRANGEBYRANK zset 0 %many; ZSCAN zset 0 COUNT 1000; ZREMRANGEBYLEX zset - +`,
  stream: `XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >; #deliver;
    XPENDING stream g; XPENDING stream g - + %all; XPENDING stream g IDLE 9000000 - + 10;
    XREADGROUP GROUP g c STREAMS stream 0; XINFO GROUPS stream; XINFO CONSUMERS stream g;
    XCLAIM stream g d 0 @ids; XAUTOCLAIM stream g d 0 0 COUNT %all; XACK stream g @ids;
    XGROUP DELCONSUMER stream g c; XGROUP DESTROY stream g; XDEL stream @ids; XADD stream * a 1;
    XSETID stream 9000000000000-0; XTRIM stream MINID %half; XADD stream MAXLEN 10 * a 1`,
  /** The size of the data does not matter to these. */
  server: `ACL WHOAMI; COMMAND; CONFIG GET *; LASTSAVE; MODULE LIST; ROLE; SAVE; SLOWLOG GET; TIME;
    WAIT 0 0; WAITAOF 0 0 0; PUBLISH a b; SPUBLISH a b; PUBSUB CHANNELS; AUTH a; CLIENT LIST;
    ECHO a; HELLO 2; PING; ASKING; CLUSTER SLOTS; READONLY; READWRITE; SENTINEL MASTERS;
    SUBSCRIBE a & UNSUBSCRIBE a; PSUBSCRIBE a & PUNSUBSCRIBE a; SSUBSCRIBE a & SUNSUBSCRIBE a;
    RESET`,
  keys: `MULTI & FLUSHDB & EXEC; MULTI & FLUSHALL & EXEC; EVAL #call 0 FLUSHDB; FLUSHDB; DBSIZE;
    RANDOMKEY; SCAN 0; KEYS *; FLUSHALL; QUIT`
}

export const STEPS: readonly string[] = [READS, WRITES]
  .flatMap(Object.values)
  .flatMap((steps: string) => steps.split(';'))
  .map((step) => step.trim().replace(/\s+/g, ' '))

/** Replaces `%` with a number, `@` with `%many` arguments, and `#` with a text. */
export function expand(command: string, { size, texts }: Data, many: number): string[] {
  const numbers = { all: size, half: size >> 1, third: Math.floor(0.3 * size), many }
  const items: Record<string, (i: number) => string[]> = {
    '@keys': (i) => [`key:${i}`],
    '@members': (i) => [`m${i}`],
    '@pairs': (i) => [`m${i}`, 'new'],
    '@ids': (i) => [`${i + 1}-0`]
  }
  return command.split(' ').flatMap((word) => {
    const item = items[word]
    if (item !== undefined) return Array.from({ length: many }, (_, i) => item(i)).flat()
    return texts[word] ?? word.replace(/%(\w+)/, (_, name: 'all') => `${numbers[name]}`)
  })
}
