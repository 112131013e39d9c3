/** A handwritten history with its expected anomalies. */
export interface PlantedTransactions {
  readonly name: string
  /** The format is described in transactions.ts. */
  readonly history: string
  /** The kinds of the anomalies, each with its shape if it has one, sorted. */
  readonly found: readonly string[]
}

const plant =
  (...found: readonly string[]) =>
  (name: string, history: string): PlantedTransactions => ({ name, history, found })

const G0 = plant('G0')
const G1A = plant('G1a')
const G1B = plant('G1b')
const G1C = plant('G1c')
const SINGLE = plant('G-single')
const LOST_UPDATE = plant('G-single, lost update')
const G2 = plant('G2-item')
const SKEW = plant('G2-item, write skew')
const FORK = plant('G2-item, long fork')
const G0_TIME = plant('G0-realtime')
const G1C_TIME = plant('G1c-realtime')
const SINGLE_TIME = plant('G-single-realtime')
const STALE = plant('G-single-realtime, stale read')
const REVERSE = plant('G-single-realtime, causal reverse')
const G2_TIME = plant('G2-item-realtime')
const INTERNAL = plant('internal')
const DUPLICATE = plant('duplicate')
const PHANTOM = plant('phantom')
const ORDER = plant('incompatible-order')
const LOST = plant('lost-append')

const CYCLES: readonly PlantedTransactions[] = [
  G0(
    'two keys have opposite append orders',
    'a 0-9 x+1 y+1\n b 0-9 x+2 y+2\n c 10-11 x[1 2] y[2 1]'
  ),
  G0('two transactions interleave', 'a 0-9 x+1 x+3\n b 0-9 x+2\n c 10-11 x[1 2 3]'),
  G0(
    'three writers form a cycle',
    `a 0-9 x+1 y+1
     b 0-9 y+2 z+2
     c 0-9 z+3 x+3
     d 10-11 x[3 1] y[1 2] z[2 3]`
  ),
  G0(
    'opposite append orders, with the later appends unread',
    'a 0-9 x+1 y+1\n b 0-9 x+2 y+2\n c 1-8 x[1]\n d 1-8 y[2]'
  ),
  G1C('two transactions read each other', 'a 0-9 x+1 y[2]\n b 0-9 y+2 x[1]'),
  G1C(
    'three transactions read each other in a cycle',
    'a 0-9 x+1 z[3]\n b 0-9 y+2 x[1]\n c 0-9 z+3 y[2]'
  ),
  G1C(
    'a transaction reads from a later writer',
    'a 0-9 x+1 y[2]\n b 0-9 x+2 y+2\n c 10-11 x[1 2] y[2]'
  ),
  G1C('two unknown transactions read each other', 'a 0- x+1 y[2] ?\n b 0- y+2 x[1] ?\n c 1-8 x[1]'),
  SINGLE('half of a transaction is seen', 'a 0-9 x+1 y+1\n b 0-9 x[1] y[]'),
  SINGLE(
    'a transaction is seen without its dependency',
    'a 0-9 x+1\n b 0-9 x[1] y+2\n c 0-9 y[2] x[]'
  ),
  SINGLE(
    'part of a transaction is seen, and the rest is never read',
    'a 0-9 x+1 y+1 z+1\n b 0-9 x[1] z[]'
  ),
  SINGLE('half of an unknown transaction is seen', 'a 0- x+1 y+1 ?\n b 1-2 x[1] y[]'),
  LOST_UPDATE('two updates of one version', 'a 0-9 x[] x+1\n b 0-9 x[] x+2\n c 10-11 x[1 2]'),
  LOST_UPDATE('two unread updates of one version', 'a 0-9 x[] x+1\n b 0-9 x[] x+2'),
  LOST_UPDATE(
    'an update overwrites an update that has not returned yet',
    'a 0-9 x+1\n b 0-8 x[1] x+2\n c 0-9 x[1] x+3\n d 3-9 x[1 3]'
  ),
  LOST_UPDATE('an update over a blind append', 'a 0-9 x[] x+1\n b 0-9 x+2\n c 10-11 x[2 1]'),
  LOST_UPDATE(
    'three updates of one version',
    'a 0-9 x[] x+1\n b 0-9 x[] x+2\n c 0-9 x[] x+3\n d 10-11 x[3 1 2]'
  ),
  SKEW('two transactions miss each other', 'a 0-9 x[] y+1\n b 0-9 y[] x+2\n c 10-11 x[2] y[1]'),
  SKEW('two unread transactions miss each other', 'a 0-9 x[] y+1\n b 0-9 y[] x+2'),
  SKEW(
    'two transactions read both keys and append to one each',
    `i 0-1 x+1 y+1
     a 2-9 x[1] y[1] x+2
     b 2-9 x[1] y[1] y+3
     c 10-11 x[1 2] y[1 3]`
  ),
  SKEW('one of the transactions is unknown', 'a 0- x[] y+1 ?\n b 0-9 y[] x+2\n c 10-11 y[1]'),
  FORK(
    'two readers see two appends in opposite order',
    'a 0-9 x+1\n b 0-9 y+2\n c 0-9 x[1] y[]\n d 0-9 x[] y[2]'
  ),
  FORK(
    'two readers diverge at later versions',
    `i 0-1 x+1 y+1
     a 2-9 x+2
     b 2-9 y+3
     c 2-9 x[1 2] y[1]
     d 2-9 y[1 3] x[1]`
  ),
  FORK(
    'two readers see two unknown appends in opposite order',
    'a 0- x+1 ?\n b 0- y+2 ?\n c 0-9 x[1] y[]\n d 20-29 x[] y[2]\n e 15-40 x[1] y[2]'
  ),
  G2(
    'three transactions miss each other in a cycle',
    'a 0-9 x[] y+1\n b 0-9 y[] z+2\n c 0-9 z[] x+3\n d 10-11 x[3] y[1] z[2]'
  ),
  G2('a read-only transaction closes the cycle', 'a 0-9 x+1\n b 0-9 x[] y+2\n c 0-9 y[] x[1]')
]

// The most basic anomaly is reported, even if the component has a shorter cycle of another kind.
const OVERLAPPING_CYCLES: readonly PlantedTransactions[] = [
  G0(
    'a ww cycle of three with a shorter wr cycle',
    `a 0-9 x+1 y+1 w[9]
     b 0-9 y+2 z+2 w+9
     c 0-9 z+3 x+3
     d 10-11 x[3 1] y[1 2] z[2 3]`
  ),
  G1C(
    'a wr cycle of three with a shorter rw cycle',
    'a 0-9 x+1 z[3] w+4\n b 0-9 y+2 x[1] w[]\n c 0-9 z+3 y[2]\n d 10-11 w[4]'
  ),
  G0_TIME(
    'a real-time ww cycle with a shorter wr cycle',
    `a 0-1 x+1 w[4]
     b 0-9 x+2 y+2
     c 2-3 y+3 w+4
     d 10-11 x[2 1] y[3 2]`
  ),
  G1C_TIME(
    'a real-time wr cycle with a shorter rw cycle',
    'a 0-1 x[1] w+4\n b 0-9 y[2] x+1\n c 2-3 y+2 w[]\n d 10-11 w[4]'
  ),
  STALE(
    'the cycle with the fewest transactions spans the most time',
    `a 0-1 x+1
     b 2-3 y+2
     c 0-20 x[] y[2]
     d 4-5 z[]
     d 6-7 z[]
     d 8-9 z[]
     d 10-11 z[]
     e 12-13 x[]
     e 14-15 x[1]`
  )
]

const REAL_TIME_CYCLES: readonly PlantedTransactions[] = [
  G0_TIME('a later append comes first', 'a 0-1 x+1\n b 2-3 x+2\n c 4-5 x[2 1]'),
  G0_TIME(
    'a later append comes first, through another key',
    'a 0-1 x+1\n b 0-9 x+2 y+2\n c 2-3 y+3\n d 10-11 x[2 1] y[3 2]'
  ),
  G1C_TIME('a read sees a future append', 'a 0-1 x[1]\n b 2-3 x+1'),
  G1C_TIME('an unknown append is seen before its call', 'a 0-1 x[1]\n b 2- x+1 ?'),
  G1C_TIME(
    'a read depends indirectly on a future append',
    'a 0-1 x[1]\n b 0-9 y[2] x+1\n c 2-3 y+2'
  ),
  STALE('a plain read misses a plain append', 'a 0-1 x+1\n b 2-3 x[]\n c 4-5 x[1]'),
  STALE(
    'a plain read misses one key of a transaction',
    'a 0-1 x+1 y+1\n b 2-3 y[]\n c 4-5 x[1] y[1]'
  ),
  STALE('a plain reader goes back', 'a 0- x+1 ?\n b 1-9 x+2\n c 2-3 x[1 2]\n c 10-11 x[1]'),
  STALE('a stale snapshot', 'a 0-1 x+1 y+1\n b 2-3 x[] y[]\n c 4-5 x[1] y[1]'),
  REVERSE(
    'a later append is seen without an earlier one',
    'a 0-1 x+1\n b 2-3 y+2\n c 0-9 x[] y[2]'
  ),
  REVERSE(
    'a read combines an old version with a later append',
    'i 0-1 x+1 y+1\n a 2-3 x+2\n b 4-5 y+3\n c 0-9 y[1 3] x[1]'
  ),
  SINGLE_TIME('a second reader goes back during an append', 'a 0-9 x+1\n b 1-2 x[1]\n c 3-4 x[]'),
  SINGLE_TIME('a reader goes back during a transaction', 'a 0-9 x+1 y+1\n b 1-2 y[1]\n b 3-4 x[]'),
  G2_TIME('two rw edges and a real-time edge', 'a 0-9 y[] x+1\n b 0-1 y+2\n c 2-3 x[]'),
  G2_TIME(
    'two plain reads and a snapshot see opposite orders',
    'a 0-9 x+1\n b 0-9 y+2\n c 1-2 x[1]\n c 3-4 y[]\n d 0-9 y[2] x[]'
  )
]

const NON_CYCLIC: readonly PlantedTransactions[] = [
  G1A('a failed append is read', 'a 0-1 x+1 !\n b 2-3 x[1]'),
  G1A('a failed append is read among others', 'a 0-9 x+1 !\n b 0-1 x+2\n c 8-9 x[1 2]'),
  G1A('half of a failed transaction is read much later', 'a 0-1 x+1 y+1 !\n b 98-99 x[] y[1]'),
  G1B('only the first of two appends is read', 'a 0-9 x+1 x+2\n b 0-9 x[1]\n c 10-11 x[1 2]'),
  G1B('the second of two appends is never read', 'a 0-9 x+1 x+2\n b 0-9 x[1]'),
  G1B('only the second of two appends is read', 'a 0-9 x+1 x+2\n b 0-9 x[2]'),
  G1B('two of three unknown appends are read', 'a 0- x+1 x+2 x+3 ?\n b 1-2 x[1 2]'),
  INTERNAL('a transaction misses its own append', 'a 0-1 x+1 x[]'),
  INTERNAL('a transaction sees only the appends of others', 'i 0-1 x+1\n a 2-3 x+2 x[1]'),
  INTERNAL('a transaction misses one of its two appends', 'a 0-1 x+1 x+2 x[2]'),
  INTERNAL('a transaction reads its own future append', 'a 0-1 x[1] x+1'),
  INTERNAL('a transaction reads one of its two future appends', 'a 0-1 x[1] x+1 x+2'),
  INTERNAL('two reads of one list differ', 'a 0-9 x+1\n b 0-9 x[] x[1]'),
  INTERNAL('a list changes between a read and an append', 'a 0-9 x+1\n b 0-9 x[] x+2 x[1 2]'),
  DUPLICATE('an element occurs twice', 'a 0-1 x+1\n b 2-3 x[1 1]'),
  DUPLICATE('an unknown append is applied twice', 'a 0- x+1 ?\n b 1-2 x+2\n c 3-4 x[1 2 1]'),
  PHANTOM('an element was never appended', 'a 0-1 x[1]'),
  PHANTOM('an element of another key', 'a 0-1 y+1\n b 2-3 x[1] y[1]'),
  PHANTOM('a garbled last element', 'a 0-1 x+1\n b 2-3 x[1 garbled]'),
  ORDER('two reads have opposite orders', 'a 0-9 x+1\n b 0-9 x+2\n c 0-9 x[1 2]\n d 0-9 x[2 1]'),
  ORDER(
    'two appends are each read without the other',
    'a 0-9 x+1\n b 0-9 x+2\n c 0-9 x[1]\n d 0-9 x[2]'
  ),
  ORDER('the appends of one transaction are reordered', 'a 0-9 x+1 x+2\n b 10-11 x[2 1]'),
  LOST('an acknowledged append is missing', 'a 0-1 x+1\n b 2-3 x[]'),
  LOST('one of several appends is missing', 'a 0-1 x+1\n a 2-3 x+2\n a 4-5 x+3\n b 6-7 x[1 3]'),
  LOST('half of a transaction is missing', 'a 0-1 x+1 y+1\n b 2-3 y[]\n d 4-5 x[1]'),
  LOST('an append is missing much later', 'a 0-1 x+1\n a 2-3 x[1] x+2\n b 900-901 x[1]'),
  plant('G-single, lost update', 'lost-append')(
    'an update overwrites another',
    'a 0-9 x[] x+1\n b 0-9 x[] x+2\n c 10-11 x[2]'
  ),
  plant('duplicate', 'lost-append')(
    'one element is duplicated and another is missing',
    'a 0-1 x+1\n a 2-3 x+2\n b 4-5 x[1 1]'
  )
]

/** Histories that no strictly serializable store can have. */
export const BAD_TRANSACTIONS: readonly PlantedTransactions[] = [
  ...CYCLES,
  ...OVERLAPPING_CYCLES,
  ...REAL_TIME_CYCLES,
  ...NON_CYCLIC
]

const good = plant()

/** Valid histories that resemble the invalid ones. */
export const GOOD_TRANSACTIONS: readonly PlantedTransactions[] = [
  good('an empty history', ''),
  good('serial transactions', 'a 0-1 x+1 y+1\n b 2-3 x[1] x+2\n c 4-5 x[1 2] y[1]'),
  good('a transaction reads its own appends', 'a 0-1 x[] x+1 x+2 x[1 2] y+3 y[3]'),
  good('a concurrent append is missed, then seen', 'a 0-9 x+1\n b 1-2 x[]\n b 3-4 x[1]'),
  good('a read starts as an append returns', 'a 0-1 x+1\n b 1-2 x[]'),
  good('concurrent appends in either order', 'a 0-9 x+1\n b 0-9 x+2\n c 10-11 x[2 1]'),
  good('an unknown transaction never commits', 'a 0- x+1 y+1 ?\n b 1-2 x[] y[]\n b 98-99 x[]'),
  good('an unknown transaction commits late', 'a 0- x+1 y+1 ?\n b 1-2 x[] y[]\n b 98-99 x[1] y[1]'),
  good(
    'an unknown transaction commits after its client gave up',
    'a 0-1 x+1 ?\n b 2-3 x[]\n b 4-5 x[1]'
  ),
  good('an unknown transaction with a valid read commits', 'a 0- x[] y+1 ?\n b 1-2 y[1]'),
  good(
    'an invalid read in an unknown transaction that is never seen',
    'a 0- x[7] y+1 ?\n b 1-2 y[]'
  ),
  good('an inconsistent read in a failed transaction', 'a 0-1 x+1 y+1\n b 0-9 x[1] y[] !'),
  good('a failed append is absent', 'a 0-1 x+1 !\n b 2-3 x[]'),
  good('only one of two transactions misses the other', 'a 0-9 x[] y+1\n b 0-9 y[1] x+2'),
  good('one update after the other', 'a 0-9 x[] x+1\n b 0-9 x[1] x+2\n c 10-11 x[1 2]'),
  good('an update and a blind append after it', 'a 0-9 x[] x+1\n b 0-9 x+2\n c 10-11 x[1 2]'),
  good('two readers agree on an order', 'a 0-9 x+1\n b 0-9 y+2\n c 0-9 x[1] y[]\n d 0-9 x[1] y[2]'),
  good('acknowledged appends are never read', 'a 0-1 x+1\n a 2-3 x+2'),
  good('a read from before the append', 'a 2-3 x+1\n b 0-9 x[]'),
  good('all three appends of a transaction are read', 'a 0-9 x+1 x+2 x+3\n b 0-9 x[1 2 3]')
]
