import { randomBytes } from 'node:crypto'
import { setTimeout as wait } from 'node:timers/promises'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { seededRandom } from '../../src/base/platform/random.ts'
import { orderOf } from '../compare/measure.ts'
import { withRange } from '../compare/report.ts'
import { etcd } from '../peers/etcd.ts'
import { cpuMicros, writtenBytes } from '../rig/cpu.ts'
import { digits } from '../rig/figures.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { openClient, startKeyMesh } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'

// `npm run bench -- values`: puts of large random values, and the bytes that reach the disk. If
// etcd is installed, it gets the same puts in alternating rounds.

const MB = 1_000_000
/** The nodes have finished their background writes when they write less than this in a second. */
const IDLE_BYTES_MAX = MB

const flags = readNumberFlags('values', {
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  kib: { default: 64, about: 'size of a value' },
  megabytes: { default: 60, about: 'size of the values of one round' },
  rounds: { default: 5, about: 'rounds, after one to warm up' },
  keys: { default: 0, min: 0, about: 'keys to overwrite at random; 0 makes every key new' },
  'in-flight': { default: 16, about: 'concurrent puts' },
  etcd: { default: 1, min: 0, about: '0 leaves out etcd, which holds at most 2 GB' }
})
const valueBytes = 1024 * flags.kib
const putsPerRound = Math.ceil((flags.megabytes * MB) / valueBytes)
const content = randomBytes(64 * valueBytes)

interface Subject {
  readonly name: string
  readonly pids: readonly number[]
  put(key: string, value: Buffer): Promise<unknown>
  readonly rounds: Round[]
}

interface Round {
  readonly seconds: number
  readonly cpuMicros: number
  readonly writtenBytes: number
}

async function run(sandbox: Sandbox): Promise<number> {
  const { seeds, nodes } = await startKeyMesh(sandbox, flags.nodes, flags.partitions)
  const kv = await openClient(seeds)
  const put = (key: string, value: Buffer) => kv.put(key, value, { timeout: 60_000 })
  const subjects: Subject[] = [
    { name: 'KeyMesh', pids: nodes.map(({ pid }) => pid), put, rounds: [] }
  ]
  const version = flags.etcd > 0 ? etcd.version() : undefined
  if (version !== undefined) {
    const { ports, pids } = await etcd.start(sandbox, flags.nodes)
    subjects.push({ name: `etcd ${version}`, pids, ...(await etcd.connect(ports)), rounds: [] })
  }
  for (let round = 0; round <= flags.rounds; round++) {
    for (const subject of orderOf(subjects, round)) {
      const result = await measure(subject, round)
      console.error(
        `round ${round} of ${flags.rounds}: ${subject.name}, ${digits(result.seconds)} s`
      )
      if (round > 0) subject.rounds.push(result)
    }
  }
  const head = [`puts of ${flags.kib} KiB`, 'MB/s', 'CPU ms per MB', 'bytes written per byte']
  console.log(markdown(head, subjects.map(rowOf)))
  console.log('\nCPU time is that of all nodes, and bytes are those of one node on average.')
  await kv.close()
  return 0
}

async function measure({ pids, put }: Subject, round: number): Promise<Round> {
  const total = (of: (pid: number) => number | undefined): number =>
    pids.reduce((sum, pid) => sum + (of(pid) ?? Number.NaN), 0)
  const random = seededRandom(`round ${round}`)
  const before = { at: performance.now(), cpu: total(cpuMicros), written: total(writtenBytes) }
  let count = 0
  const caller = async (): Promise<void> => {
    while (count++ < putsPerRound) {
      const number = flags.keys > 0 ? random.below(flags.keys) : round * putsPerRound + count
      const offset = random.below(content.length - valueBytes)
      await put(`value/${number}`, content.subarray(offset, offset + valueBytes))
    }
  }
  await Promise.all(Array.from({ length: flags['in-flight'] }, caller))
  const seconds = (performance.now() - before.at) / 1_000
  let written: number
  do {
    written = total(writtenBytes)
    await wait(1_200)
  } while (total(writtenBytes) - written > IDLE_BYTES_MAX)
  return {
    seconds,
    cpuMicros: total(cpuMicros) - before.cpu,
    writtenBytes: written - before.written
  }
}

function rowOf({ name, pids, rounds }: Subject): string[] {
  const bytes = putsPerRound * valueBytes
  const cell = (of: (round: Round) => number): string => withRange(rounds.map(of), digits)
  return [
    name,
    cell((round) => bytes / MB / round.seconds),
    cell((round) => round.cpuMicros / 1_000 / (bytes / MB)),
    cell((round) => round.writtenBytes / pids.length / bytes)
  ]
}

await runInSandbox(run, flags.dir)
