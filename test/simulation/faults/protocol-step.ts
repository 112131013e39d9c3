import { unreachable } from '../../../src/base/platform/assert.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { ProtocolStep } from '../../support/simulation/protocol-steps.ts'
import type { DurationRange, FaultContext } from './fault.ts'
import { restartIfDown } from './process.ts'

/**
 * Faults triggered by a protocol step, so that two-phase commits and replica moves are interrupted
 * at every step, both before and after the step is durable.
 */
export const STEP_FAULTS = ['kill-at-step', 'pause-at-step', 'isolate-at-step'] as const
export type StepFault = (typeof STEP_FAULTS)[number]

const ROUND_STEPS = ['prepare-round', 'decide-round', 'resolve-round'] as const
const STEPS = [
  ...ROUND_STEPS,
  ...ROUND_STEPS,
  'resolve',
  'decline',
  'abort',
  'forget',
  'term'
] as const
export const MOVE_STEPS: readonly ProtocolStep[] = [
  'change-cluster',
  'blank',
  'receive',
  'install',
  'members',
  'members-committed',
  'leave'
]
const LOG_STEPS: readonly ProtocolStep[] = ['change-log', 'change-log', 'merge', 'transact']
const ARMED_MS: DurationRange = [300, 4_000]
const INJECTIONS_MAX = 3
/** The delay from the step to the fault. Meanwhile the step's log entry may be synced and sent. */
export const AFTER_MS: DurationRange = [0, 8]
const DURATIONS: Readonly<Record<StepFault, DurationRange>> = {
  'kill-at-step': [20, 3_000],
  'pause-at-step': [100, 4_000],
  'isolate-at-step': [200, 4_000]
}

export function injectStepFault(context: FaultContext, fault: StepFault): void {
  const { cluster, random, later } = context
  let left = 1 + random.below(INJECTIONS_MAX)
  const isOfMove = cluster.isElastic && random.below(2) === 0
  const isOfLog = cluster.changesLogs && random.below(2) === 0
  const steps: readonly ProtocolStep[] = isOfLog ? LOG_STEPS : isOfMove ? MOVE_STEPS : STEPS
  const disarm = cluster.steps.subscribe(pick(random, steps), (node) => {
    if (--left <= 0) disarm()
    const { process } = node
    // Inject half of the faults immediately, before the step can become durable.
    const after: DurationRange = random.below(2) === 0 ? [0, 0] : AFTER_MS
    later(after, fault, () => {
      if (node.process === process) inject(context, fault, node)
    })
  })
  later(ARMED_MS, fault, disarm)
}

function inject(
  { cluster, random, later }: FaultContext,
  fault: StepFault,
  node: SimulatedNode
): void {
  switch (fault) {
    case 'kill-at-step':
      if (node.server === undefined) return
      node.kill(random.below(2) === 0)
      later(DURATIONS[fault], fault, () => restartIfDown(node))
      return
    case 'pause-at-step':
      node.process?.pause(between(random, DURATIONS[fault]))
      return
    case 'isolate-at-step': {
      const others = cluster.nodes.filter((other) => other !== node).map(({ name }) => name)
      later(DURATIONS[fault], fault, cluster.network.partition([node.name], others))
      return
    }
    default:
      unreachable(fault)
  }
}
