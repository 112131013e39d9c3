import { roundLoad } from '../../../base/protocol/health/load.ts'
import type { NodeLoad } from '../../../base/protocol/inspection/api.ts'
import { CHECK_MS } from '../../../base/protocol/timing.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import type { TransactionService } from '../../two-phase-commit/transaction-service.ts'
import type { RequestLog } from '../recording/request-log.ts'
import { COUNTED_KINDS, FIELD } from '../recording/traffic.ts'

const WINDOW_MS = 5 * CHECK_MS

export interface LoadSources {
  readonly deps: Pick<NodeDeps, 'busyMs'>
  readonly requestLog: RequestLog
  readonly transactions: TransactionService
}

type Sample = NodeLoad & { readonly at: number }

/** Derives a node's load from the counters of its metrics, so requests do no extra work. */
export class RecentLoad {
  readonly #node: LoadSources
  #samples: readonly Sample[] = []
  #latest: NodeLoad | undefined

  constructor(node: LoadSources) {
    this.#node = node
  }

  /** Undefined in the node's first second. */
  get latest(): NodeLoad | undefined {
    return this.#latest
  }

  tick(now: number): void {
    const previous = this.#samples.at(-1)
    if (previous !== undefined && now < previous.at + CHECK_MS) return
    const recent = this.#samples.filter(({ at }) => now - at < WINDOW_MS + CHECK_MS / 2)
    const [first = previous] = recent
    const last = { ...loadTotals(this.#node), at: now }
    this.#samples = [...recent, last]
    if (first !== undefined) this.#latest = loadBetween(first, last)
  }
}

/** The totals since the node started, with `busy` in seconds. */
export function loadTotals(node: LoadSources): NodeLoad {
  let requests = 0
  let transactions = 0
  for (const { kinds } of Object.values(node.requestLog.stats)) {
    for (const [kind, field] of COUNTED_KINDS) {
      const served = kinds.get(kind)?.outcomes.get('ok') ?? 0
      requests += served
      if (field === FIELD.transactions) transactions += served
    }
  }
  const twoPhaseCommits = node.transactions.counts.twoPhase
  return { busy: node.deps.busyMs() / 1_000, requests, transactions, twoPhaseCommits }
}

function loadBetween(first: Sample, last: Sample): NodeLoad {
  const perSecond = (figure: keyof NodeLoad): number =>
    roundLoad((1_000 * (last[figure] - first[figure])) / (last.at - first.at))
  return {
    busy: Math.min(1, Math.max(0, perSecond('busy'))),
    requests: perSecond('requests'),
    transactions: perSecond('transactions'),
    twoPhaseCommits: perSecond('twoPhaseCommits')
  }
}
