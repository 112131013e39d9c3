import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { rounded, whole } from '../rig/figures.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { measurementTable } from '../rig/measurements.ts'
import { writeResults } from '../rig/report.ts'
import type { Log } from './callers.ts'
import { failover, failoverMeasurements } from './failover.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import type { Results } from './results.ts'
import { frozenLeader, silenceMeasurements, silentLink } from './silence.ts'
import { stopping, stoppingMeasurements } from './stopping.ts'

await loadHash()

// `npm run bench -- faults`: measures failover and graceful shutdown.

const STALLED_MS_MAX = 100

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await main(options)

async function main(options: Options): Promise<void> {
  await runInSandbox(async (sandbox) => {
    report(await measure(sandbox, options), options)
    return 0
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
  const stops = only.includes('stop') ? await stopping(sandbox, options) : null
  const measurements = [
    ...(failed === null ? [] : failoverMeasurements(failed)),
    ...(frozen === null ? [] : silenceMeasurements('frozen leader', frozen)),
    ...(silent === null ? [] : silenceMeasurements('silent link', silent)),
    ...(stops === null ? [] : stoppingMeasurements(stops))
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
    stops,
    measurements
  }
}

function report(results: Results, { json }: Options): void {
  console.log(measurementTable(results.measurements))
  for (const line of details(results)) console.log(line)
  const { stalledMs } = results
  const stalled = `the measuring process stalled for up to ${whole(stalledMs)} ms`
  if (stalledMs > STALLED_MS_MAX) console.log(`The machine is busy with something else: ${stalled}`)
  if (json === undefined) return
  writeResults(json, results)
  console.log(`written: ${json}`)
}

/** Details on failed and slow calls. */
function details({ failover, stops }: Results): string[] {
  return [
    ...(failover === null ? [] : failures('calls after a kill', failover.load.outage.failed)),
    ...(failover === null ? [] : failures('calls during a restart', failover.load.back.failed)),
    ...(stops ?? []).flatMap(({ node, before, during, back }) => [
      ...failures(`before node ${node} stopped`, before.failed),
      ...failures(`while node ${node} stopped`, during.failed),
      ...failures(`while node ${node} came back`, back.failed)
    ])
  ]
}

function failures(what: string, failed: Log['failed']): string[] {
  return failed.map(({ code, count, example }) => `${what}: ${count} failed, ${code}: ${example}`)
}
