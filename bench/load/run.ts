import { writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { etcdVersion } from '../rig/etcd.ts'
import { commitOf, isInMemory, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { plot } from './plot.ts'
import type { Results } from './results.ts'
import { runRounds } from './rounds.ts'
import { openSubjects } from './subjects.ts'
import { etcdTable, failureLines, figuresTable, pairs } from './table.ts'
import { besidePuts, transactionsTable } from './transactions-table.ts'

await loadHash()

// `npm run bench`: KeyMesh under load, through its client and over HTTP, and etcd beside it.

const RESULTS = fileURLToPath(new URL('../results/', import.meta.url))

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await main(options)

async function main(options: Options): Promise<void> {
  await runInSandbox(async (sandbox) => {
    const results = await measure(sandbox, options)
    await report(results, options)
    const failures = results.figures.flatMap(({ failed }) => failed)
    if (failures.length > 0) console.error('operations failed: see above')
    return failures.length > 0 ? 1 : 0
  }, options.directory)
}

async function measure(sandbox: Sandbox, options: Options): Promise<Results> {
  const machine = await machineOf(sandbox.directory)
  console.log(machineLine(machine))
  if (isInMemory(machine)) console.log('The data is on tmpfs, where syncs are free: use --dir.')
  const wantsEtcd = options.only.includes('etcd')
  const etcd = wantsEtcd ? (etcdVersion() ?? null) : null
  if (wantsEtcd && etcd === null) console.log('etcd is not on the PATH and is left out.')
  const subjects = await openSubjects(sandbox, options)
  const figures = await runRounds(subjects, options)
  const { nodes, partitions, keys, valueBytes, seconds, rampMs, rounds, warmUpSeconds } = options
  const rampSeconds = rampMs / 1_000
  return {
    format: 1,
    at: new Date().toISOString(),
    commit: commitOf(),
    machine,
    settings: {
      nodes,
      partitions,
      keys,
      valueBytes,
      seconds,
      rampSeconds,
      rounds,
      warmUpSeconds
    },
    etcd,
    figures
  }
}

async function report(results: Results, options: Options): Promise<void> {
  console.log(figuresTable(results))
  if (pairs(results).length > 0) {
    console.log(`The same over HTTP, KeyMesh and etcd ${results.etcd}:`)
    console.log(etcdTable(results))
  }
  if (besidePuts(results).length > 0) {
    console.log('Transactions beside single puts of the same run:')
    console.log(transactionsTable(results))
  }
  for (const line of failureLines(results)) console.log(line)
  const usual = `${RESULTS}${results.at.slice(0, 10)}-${results.commit}.json`
  const file = options.json ?? (options.isQuick ? undefined : usual)
  if (file === undefined) return
  writeResults(file, results)
  const picture = `${file.replace(/\.json$/, '')}.svg`
  writeFileSync(picture, await plot(results))
  console.log(`written: ${file}, ${picture}`)
}
