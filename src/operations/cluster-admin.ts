import type { Cancel, Clock } from '../platform/clock.ts'
import type { OperatorChange, Prospect } from '../protocol/cluster-operation.ts'
import { type Code, type Failure, failure } from '../protocol/errors.ts'
import { SYSTEM_GROUP } from '../protocol/ids.ts'
import type { ClientDriver } from '../routing/driver.ts'
import type { DriverCall } from '../routing/types.ts'

export type ProspectOutcome =
  | { readonly ok: true; readonly prospect: Prospect }
  | { readonly ok: false; readonly failure: Failure }

/** What of a driver it takes. */
export interface SteeringShell {
  readonly call: ClientDriver['call']
  readonly clock: Clock
}

/**
 * Has the cluster changed as an operator wants, then asks how it is: the answer shows the change,
 * and whatever came after it. To ask for the same again does no harm. `done` is called once.
 *
 * An `upgrade` begins with a request that every version knows: its answer shows who leads, and so
 * who is to be named if that node is too old for the change.
 */
export function steer(
  shell: SteeringShell,
  change: OperatorChange,
  options: DriverCall,
  done: (outcome: ProspectOutcome) => void
): Cancel {
  const operation = { type: 'change-cluster', change } as const
  const asked = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
  const until = shell.clock.monotonic() + options.timeoutMs
  const left = (): DriverCall => {
    return { ...options, timeoutMs: Math.max(1, until - shell.clock.monotonic()) }
  }
  let cancel: Cancel = () => {}
  const look = (): void => {
    cancel = askProspect(shell, left(), (outcome) => {
      done(outcome.ok ? outcome : { ok: false, failure: UNSEEN })
    })
  }
  const make = (): void => {
    cancel = shell.call(asked, left(), (outcome) => {
      if (!outcome.ok) done({ ok: false, failure: harmless(outcome.failure) })
      else if (outcome.kind === 'mutate' && outcome.result.type === 'refused') {
        done({ ok: false, failure: refusalOf(outcome.result.reason) })
      } else look()
    })
  }
  if (change.type === 'upgrade') {
    cancel = askProspect(shell, options, (outcome) => (outcome.ok ? make() : done(outcome)))
  } else make()
  return () => cancel()
}

/** How the cluster is now, by the leader of its system group. */
export function askProspect(
  shell: Pick<SteeringShell, 'call'>,
  options: DriverCall,
  done: (outcome: ProspectOutcome) => void
): Cancel {
  return shell.call({ kind: 'prospect' }, options, (outcome) => {
    if (!outcome.ok) done(outcome)
    else if (outcome.kind === 'prospect') done(outcome)
  })
}

const UNSEEN = harmless(
  failure('unknown_outcome', 'it was changed, but no answer came to how the cluster is', 'unknown')
)

/** Whoever does not know what became of it may ask again. */
function harmless(failed: Failure): Failure {
  return failed.outcome === 'unknown' ? { ...failed, repeatable: true } : failed
}

/** Refusals that users know by the same code. */
const KNOWN: readonly Code[] = ['unknown_node', 'too_few_nodes']

/** What a refusal of the system group means to users: it begins with a code of its own. */
export function refusalOf(reason: string): Failure {
  const [name = '', ...sentence] = reason.split(': ')
  return failure(KNOWN.find((code) => code === name) ?? 'invalid_argument', sentence.join(': '))
}
