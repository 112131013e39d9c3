import type { Add, SetKind, SetRead, SetVerdict } from '../../../support/checkers/set/set.ts'

/** A handwritten history with its expected fault. */
export interface PlantedSet {
  readonly name: string
  readonly kind: SetKind
  readonly history: string
  /** Undefined for a valid history. */
  readonly fault: Exclude<keyof SetVerdict, 'neverRead'> | undefined
}

// The text format of a history:
//
//   a 0-1 add x           acknowledged
//   a 0-  add x ?         the outcome is unknown
//   a 0-1 add x !         failed without effect
//   b 2-3 read x y        reads the whole set
//   b 2-3 read x of x y   looks up x and y, and finds x

const ADD = /^(\w+) (\d+)-(\d*) +add (\w+)( [?!])?$/
const READ = /^(\w+) (\d+)-(\d+) +read([\w ]*)$/

export function parseSet(text: string): { readonly adds: Add[]; readonly reads: SetRead[] } {
  const adds: Add[] = []
  const reads: SetRead[] = []
  for (const line of text.split('\n').map((one) => one.trim())) {
    const add = ADD.exec(line)
    const read = READ.exec(line)
    if (add !== null) {
      const [, client = '', called, returned, element = '', suffix] = add
      const outcome = suffix === undefined ? 'ok' : suffix === ' ?' ? 'unknown' : 'failed'
      const end = returned === '' ? undefined : Number(returned)
      adds.push({ client, element, called: Number(called), returned: end, outcome })
    } else if (read !== null) {
      const [, client = '', called, returned, list = ''] = read
      const [shown = '', queried] = ` ${list.trim()} `.split(' of ')
      reads.push({
        client,
        called: Number(called),
        returned: Number(returned),
        elements: words(shown),
        ...(queried === undefined ? {} : { queried: new Set(words(queried)) })
      })
    } else if (line !== '') throw new Error(`invalid line in a set history: ${line}`)
  }
  return { adds, reads }
}

const words = (text: string): string[] => text.split(' ').filter((word) => word !== '')

const plant = (
  name: string,
  history: string,
  fault: PlantedSet['fault'],
  kind: SetKind = 'keys'
): PlantedSet => ({ name, history, fault, kind })

const bad = (fault: PlantedSet['fault']) => {
  return (name: string, history: string, kind?: SetKind): PlantedSet =>
    plant(name, history, fault, kind)
}
const [lost, stale, phantom] = [bad('lost'), bad('stale'), bad('phantom')]
const [doubled, disordered] = [bad('doubled'), bad('disordered')]

export const BAD_SETS: readonly PlantedSet[] = [
  lost('an acknowledged element is missing', 'a 0-1 add x\n b 2-3 read'),
  lost(
    'one of several elements is missing',
    'a 0-1 add x\n a 2-3 add y\n a 4-5 add z\n b 6-7 read x z'
  ),
  lost('an element is read, then lost', 'a 0-1 add x\n b 2-3 read x\n b 4-5 read'),
  lost('an unknown add is read, then lost', 'a 0- add x ?\n b 2-3 read x\n c 4-5 read'),
  lost('a concurrent add is read, then lost', 'a 0-9 add x\n b 2-3 read x\n c 4-5 read'),
  lost(
    'an element appears late, then is lost',
    'a 0-1 add x\n b 2-3 read\n b 4-5 read x\n b 6-7 read'
  ),
  lost('a queried element is missing', 'a 0-1 add x\n b 2-3 read of x y'),
  lost('an element is lost much later', 'a 0-1 add x\n b 2-3 read x\n b 900-901 read'),
  lost('two elements are lost', 'a 0-1 add x\n b 0-1 add y\n c 2-3 read'),
  lost('a list lost its end', 'a 0-1 add x\n a 2-3 add y\n b 4-5 read x', 'list'),
  lost(
    'a list update overwrites another',
    'a 0-1 add x\n a 2-3 add y\n b 2-3 add z\n c 4-5 read x z',
    'list'
  ),
  lost('a lost element also has a failed add', 'a 0-1 add x\n c 0-1 add x !\n b 2-3 read'),
  stale('one read misses an element', 'a 0-1 add x\n b 2-3 read\n b 4-5 read x'),
  stale(
    'another client misses an element',
    'a 0-1 add x\n b 2-3 read x\n c 4-5 read\n b 6-7 read x'
  ),
  stale('one of two concurrent reads misses an element', 'a 0-1 add x\n b 2-9 read x\n c 3-4 read'),
  stale(
    'an unknown add disappears temporarily',
    'a 0- add x ?\n b 2-3 read x\n b 4-5 read\n b 6-7 read x'
  ),
  stale(
    'a partial read misses an element',
    'a 0-1 add x\n a 2-3 add y\n b 4-5 read y of x y\n b 6-7 read x of x'
  ),
  stale('a stale list', 'a 0-1 add x\n a 2-3 add y\n b 4-5 read x\n b 6-7 read x y', 'list'),
  phantom('an element that was never added', 'a 0-1 read x'),
  phantom('an element read before its add', 'b 0-1 read x\n a 2-3 add x'),
  phantom('an element whose add failed', 'a 0-1 add x !\n b 2-3 read x'),
  phantom('an element whose add failed long before', 'a 0-1 add x !\n b 99-100 read x'),
  phantom('an unknown add read before its call', 'b 0-1 read x\n a 2- add x ?'),
  phantom('a garbled element of a list', 'a 0-1 add x\n b 2-3 read x garbled', 'list'),
  doubled('a list has a duplicate', 'a 0-1 add x\n b 2-3 read x x', 'list'),
  doubled('an unknown add is applied twice', 'a 0- add x ?\n b 2-3 read x x', 'list'),
  doubled('a non-adjacent duplicate', 'a 0-1 add x\n a 2-3 add y\n b 4-5 read x y x', 'list'),
  disordered(
    'two readers see two orders',
    'a 0-9 add x\n b 0-9 add y\n c 1-8 read x y\n d 1-8 read y x',
    'list'
  ),
  disordered('a later add comes first', 'a 0-1 add x\n a 2-3 add y\n b 4-5 read y x', 'list'),
  disordered(
    'a later add comes first, with a concurrent add in between',
    'a 0-1 add x\n b 0-9 add y\n a 2-3 add z\n c 10-11 read z y x',
    'list'
  ),
  disordered(
    'two concurrent adds are each read without the other',
    'a 0-9 add x\n b 0-9 add y\n c 1-8 read x\n d 1-8 read y',
    'list'
  )
]

/** Valid histories that resemble the invalid ones. */
export const GOOD_SETS: readonly PlantedSet[] = [
  plant('an empty history', '', undefined),
  plant('an empty set', 'a 0-1 read', undefined),
  plant('an added element is read', 'a 0-1 add x\n b 2-3 read x', undefined),
  plant('a concurrent add is missed', 'a 0-9 add x\n b 1-2 read', undefined),
  plant('a read starts as the add returns', 'a 0-2 add x\n b 2-3 read', undefined),
  plant('a concurrent add is seen', 'a 0-9 add x\n b 1-2 read x', undefined),
  plant('an unknown add is never applied', 'a 0- add x ?\n b 1-2 read\n b 99-100 read', undefined),
  plant('an unknown add is applied late', 'a 0- add x ?\n b 1-2 read\n b 99-100 read x', undefined),
  plant('a failed add is not applied', 'a 0-1 add x !\n b 2-3 read', undefined),
  plant('a failed add is retried', 'a 0-1 add x !\n a 2-3 add x\n b 4-5 read x', undefined),
  plant('an element is not queried', 'a 0-1 add x\n a 2-3 add y\n b 4-5 read y of y', undefined),
  plant(
    'two concurrent reads differ',
    'a 0-9 add x\n b 1-8 read x\n c 1-8 read\n d 10-11 read x',
    undefined
  ),
  plant(
    'a read of separate keys sees a later add and misses an earlier add',
    'a 2-3 add x\n a 4-5 add y\n b 0-6 read y',
    undefined
  ),
  plant(
    'lists agree on the order',
    'a 0-9 add x\n b 0-9 add y\n c 1-2 read y\n c 3-4 read y x\n d 10-11 read y x',
    undefined,
    'list'
  ),
  plant(
    'an unknown add in the middle of a list',
    'a 0-1 add x\n b 0- add y ?\n a 2-3 add z\n c 4-5 read x y z',
    undefined,
    'list'
  )
]
