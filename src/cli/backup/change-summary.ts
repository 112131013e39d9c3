import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import type { Change, OnChange } from '../../layers/loading/stores/store-restore.ts'
import { formatCount } from '../progress.ts'
import { escapeControls, formatBytes } from '../table.ts'

type Action = Change['action']
type KindCounts = Partial<Record<Change['kind'], number>>

/** How many changes a report lists without `--limit`. */
export const LISTED_DEFAULT = 100
const ACTIONS: readonly Action[] = ['create', 'replace', 'delete']

/** Counts the changes of a restore, and keeps the first few. */
export class ChangeSummary {
  total = 0
  readonly counts: Readonly<Record<Action, KindCounts>> = { create: {}, replace: {}, delete: {} }
  /** Each is the name of a table, a space, and the name of the index. */
  readonly createdIndexes: string[] = []
  readonly #listed: Change[] = []
  readonly #listedMax: number

  constructor(listedMax = 0) {
    this.#listedMax = listedMax
  }

  readonly add: OnChange = ({ action, kind, name }) => {
    this.counts[action][kind] = (this.counts[action][kind] ?? 0) + 1
    if (kind === 'index' && action === 'create') this.createdIndexes.push(String(name))
    if (this.total++ >= this.#listedMax) return
    // A key is a view, which would keep its whole reply in memory.
    const copy = typeof name === 'string' ? name : new Uint8Array(name)
    this.#listed.push({ action, kind, name: copy })
  }

  get hasDeletions(): boolean {
    return Object.keys(this.counts.delete).length > 0
  }

  /** Returns text such as `create 1 table and 20 rows, delete 3 keys`. */
  describe(tense: 'present' | 'past'): string {
    const ending = tense === 'past' ? 'd' : ''
    const parts = ACTIONS.flatMap((action) => {
      const counts = Object.entries(this.counts[action]).map(([kind, count]) =>
        formatCount(count, kind, kind === 'index' ? 'es' : 's')
      )
      return counts.length === 0 ? [] : `${action}${ending} ${counts.join(' and ')}`
    })
    return parts.join(', ') || `change${ending} nothing`
  }

  lines(): readonly string[] {
    const lines = this.#listed.map((change) => `${change.action} ${nameOf(change)}`)
    const rest = formatCount(this.total - lines.length, 'more change')
    return this.total === lines.length ? lines : [...lines, `and ${rest}; see --limit`]
  }

  json(): readonly object[] {
    return this.#listed.map(({ name, ...change }) => ({
      ...change,
      name: typeof name === 'string' ? name : jsonBytes(name)
    }))
  }
}

export const nameOf = ({ kind, name }: Pick<Change, 'kind' | 'name'>): string =>
  `${kind} ${typeof name === 'string' ? escapeControls(name) : formatBytes(name)}`
