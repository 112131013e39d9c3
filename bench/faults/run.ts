import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { rounded, whole } from '../rig/figures.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { isMet, verdictTable } from '../rig/verdicts.ts'
import type { Log } from './callers.ts'
import { type Coordinator, coordinator, coordinatorVerdicts } from './coordinator.ts'
import { failover, failoverVerdicts } from './failover.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { type Overload, overload, overloadVerdicts } from './overload.ts'
import type { Results } from './results.ts'
import { frozenLeader, silenceVerdicts, silentLink } from './silence.ts'
import { stopping, stoppingVerdicts } from './stopping.ts'

await loadHash()

// `npm run bench -- faults`: measures failover, graceful shutdown and overload.

const STALLED_MS_MAX = 100

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await main(options)

async function main(options: Options): Promise<void> {
  await runInSandbox(async (sandbox) => {
    const results = await measure(sandbox, options)
    report(results, options)
    return results.verdicts.every(({ met }) => met) ? 0 : 1
  }, options.directory)
}

async function measure(sandbox: Sandbox, options: Options): Promise<Results> {
  const machine = await machineOf(sandbox.directory)
  console.log(machineLine(machine))
  const { directory, json, ...settings } = options
  const { only } = options
  const delay = monitorEventLoopDelay({ resolution: 10 })
  delay.enable()
  const failed = only.includes('failover') ? await failover(sandbox, options) : null
  const frozen = only.includes('frozen') ? await frozenLeader(sandbox, options) : null
  const silent = only.includes('silent-link') ? await silentLink(sandbox, options) : null
  const coordinated = only.includes('coordinator') ? await coordinator(sandbox, options) : null
  const stops = only.includes('stop') ? await stopping(sandbox, options) : null
  const loaded = only.includes('overload') ? await overload(sandbox, options) : null
  const verdicts = [
    ...(failed === null ? [] : failoverVerdicts(failed)),
    ...(frozen === null ? [] : silenceVerdicts('frozen leader', frozen)),
    ...(silent === null ? [] : silenceVerdicts('silent link', silent)),
    ...(coordinated === null ? [] : coordinatorVerdicts(coordinated)),
    ...(stops === null ? [] : stoppingVerdicts(stops)),
    ...(loaded === null ? [] : overloadVerdicts(loaded))
  ]
  return {
    format: 1,
    at: new Date().toISOString(),
    commit: commitOf(),
    machine,
    settings,
    stalledMs: rounded(delay.max / 1e6),
    failover: failed,
    frozen,
    silentLink: silent,
    coordinator: coordinated,
    stops,
    overload: loaded,
    verdicts: verdicts.map((verdict) => ({ ...verdict, met: isMet(verdict) }))
  }
}

function report(results: Results, { json }: Options): void {
  console.log(verdictTable(results.verdicts))
  for (const line of details(results)) console.log(line)
  const { stalledMs } = results
  const stalled = `the measuring process stalled for up to ${whole(stalledMs)} ms`
  if (stalledMs > STALLED_MS_MAX) console.log(`The machine is busy with something else: ${stalled}`)
  if (json === undefined) return
  writeResults(json, results)
  console.log(`written: ${json}`)
}

/** Details on failed and slow calls. */
function details({ failover, coordinator, stops, overload }: Results): string[] {
  return [
    ...(failover === null ? [] : failures('calls after a kill', failover.load.outage.failed)),
    ...(failover === null ? [] : failures('calls during a restart', failover.load.back.failed)),
    ...(coordinator === null ? [] : coordinatorLines(coordinator)),
    ...(stops ?? []).flatMap(({ node, before, during, back }) => [
      ...failures(`before node ${node} stopped`, before.failed),
      ...failures(`while node ${node} stopped`, during.failed),
      ...failures(`while node ${node} came back`, back.failed)
    ]),
    ...(overload?.endings ?? []).map(({ way, code, count, p50Ms, p99Ms }) => {
      const how = code === '' ? 'succeeded' : code
      return `overload, ${way}: ${whole(count)} ${how}, p50 ${p50Ms} ms, p99 ${p99Ms} ms`
    }),
    ...(overload === null ? [] : [busyLine(overload)])
  ]
}

function failures(what: string, failed: Log['failed']): string[] {
  return failed.map(({ code, count, example }) => `${what}: ${count} failed, ${code}: ${example}`)
}

function coordinatorLines({ kills, worst, struck, load }: Coordinator): string[] {
  const times = Object.entries(worst).map(([what, ms]) => `${what.slice(0, -2)} ${whole(ms)} ms`)
  return [
    `coordinator, ${kills.length} kills, longest: ${times.join(', ')}`,
    `coordinator: ${whole(struck.requests)} transactions in flight, ${whole(load.requests)} others`,
    ...failures('transactions in flight at a kill', struck.failed),
    ...failures('transactions at other times', load.failed)
  ]
}

function busyLine({ cpuPercent, generatorsLateMs }: Overload): string {
  const percents = (each: readonly number[]): string => each.map((one) => whole(one)).join(', ')
  const late = generatorsLateMs.map(({ p50, p99 }) => `${whole(p50)} (p99 ${whole(p99)})`)
  return (
    `overload, % of a core: nodes ${percents(cpuPercent.nodes)}, callers ` +
    `${percents(cpuPercent.generators)}; event-loop delay of callers ${late.join(', ')} ms`
  )
}
