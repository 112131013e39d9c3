import type { RecordKind } from '../../../src/layers/moments/record-kinds.ts'

// What each tool that moves data does. simulation/backup/tool-rules.long.test.ts checks every cell,
// and the manual shows these tables.

export const READERS = ['backup', 'backup --follow', 'standby', 'copy', 'export', 'sql'] as const
export const WRITERS = ['restore', 'import', 'restore --at', 'undo'] as const

export type Cell = 'copies' | 'omits' | 'omits and says so' | 'waits' | 'refuses'
type Cells<Tools> = { readonly [I in keyof Tools]: Cell }
export type Row = readonly [title: string, Cells<typeof READERS>, Cells<typeof WRITERS>]

export type Kind = RecordKind | 'ttl' | 'counter' | 'collection' | 'row' | 'file' | 'quarantined'
export type State = 'ordinary' | 'no-history' | 'standby' | 'incomplete' | 'recovered' | 'full'

const [C, O, S, W, R] = ['copies', 'omits', 'omits and says so', 'waits', 'refuses'] as const

export const BY_KIND: Readonly<Record<Kind, Row>> = {
  data: ['a plain key', [C, C, C, C, C, O], [C, C, C, C]],
  ttl: ['a key with a TTL', [C, C, C, C, C, O], [C, C, C, C]],
  counter: ['a counter', [C, C, C, C, C, O], [C, C, C, C]],
  row: ['a table row', [C, C, C, C, C, C], [C, C, C, C]],
  file: ['a file', [C, C, C, C, C, O], [C, C, C, R]],
  leased: ['a leased key', [O, O, O, O, S, O], [O, O, O, S]],
  collection: ['a Redis collection', [C, C, C, R, C, O], [C, C, C, R]],
  'redis-settings': ['the Redis settings', [C, C, C, R, C, O], [C, C, O, R]],
  'message-counter': ['a counter of Redis messages', [C, C, C, R, C, O], [O, O, O, R]],
  cursor: ['the cursor of a standby', [O, O, O, O, O, O], [O, O, O, O]],
  quarantined: ['a value in quarantine', [R, W, W, W, R, O], [C, C, R, C]]
}

export const BY_STATE: Readonly<Record<State, Row>> = {
  ordinary: ['ordinary', [C, C, C, C, C, C], [C, C, C, C]],
  'no-history': ['without history', [C, R, R, R, C, C], [C, C, R, R]],
  standby: ['a whole standby', [C, C, R, W, C, C], [R, R, R, R]],
  incomplete: ['an incomplete standby', [R, W, R, W, R, R], [R, R, R, R]],
  recovered: ['recovered since the moment', [C, C, C, C, C, C], [C, C, R, R]],
  full: ['with a full disk', [R, W, W, C, C, C], [R, R, R, R]]
}
