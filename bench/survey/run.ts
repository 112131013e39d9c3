import process from 'node:process'
import { UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { childrenMicros, exactCpuMicros, total } from '../rig/cpu.ts'
import { digits, whole } from '../rig/figures.ts'
import { PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { settle } from '../rig/settle.ts'
import { LOAD, ROWS, type Row } from './rows.ts'
import { Store } from './store.ts'

// `npm run bench -- survey`: measures the CPU time of each call of the client, HTTP and the command
// line, on a small store and on a large one.

const SETTLE = { intervalSeconds: 1.2, secondsMax: 4 }
/** A store with fewer keys has no background work that is worth waiting for. */
const SETTLED_KEYS_MIN = 10_000

const flags = readNumberFlags(
  'survey',
  {
    keys: { default: 100_000, min: 100, about: 'keys in the large store' },
    'small-keys': { default: 100, min: 0, about: 'keys in the small store; 0 leaves it out' },
    'bulk-keys': { default: 1_000_000, min: 100, about: 'the most keys that a bulk call handles' },
    calls: { default: 200, about: 'measured repetitions of a single call' },
    nodes: { default: 1, about: 'nodes, all on this machine' },
    partitions: PARTITIONS_FLAG
  },
  { only: ['PATTERN', 'run only the rows whose names match this regular expression'] }
)

/** CPU time in microseconds. */
interface Cost {
  readonly nodes: number
  /** That of this process, which has the client, and of the commands that it has run. */
  readonly caller: number
}

async function run(sandbox: Sandbox): Promise<number> {
  const chosen = ROWS.filter(({ name }) => new RegExp(flags.only ?? '').test(name))
  if (chosen.length === 0) throw new UserError(`--only: no row matches ${flags.only}`)
  console.log(machineLine(await machineOf(sandbox.directory)))
  const table = new Map([LOAD, ...chosen].map((row) => [row, [row.name, row.per]]))
  const head = ['CPU µs', 'per']
  for (const keys of [flags['small-keys'], flags.keys].filter((count) => count > 0)) {
    const shape = { ...flags, keys, shopKeys: Math.min(keys, flags['bulk-keys']) }
    await using store = await Store.start(sandbox, `store-${head.length}`, shape)
    head.push(`${whole(keys)} keys: nodes`, 'caller')
    for (const [row, cells] of table) {
      const { nodes, caller } = await measure(store, row)
      // The caller of an HTTP request is not KeyMesh.
      cells.push(digits(nodes), row.name.startsWith('http') ? '-' : digits(caller))
      console.error(`${whole(keys)} keys, ${row.name}: ${cells.slice(-2).join(' + ')}`)
    }
  }
  console.log(markdown(head, [...table.values()]))
  return 0
}

async function measure(store: Store, row: Row): Promise<Cost> {
  const { shopKeys } = store.shape
  const repeat = async (times: number): Promise<void> => {
    for (let i = 0; i < times; i++) await row.run(store, i)
  }
  const finishBackgroundWork = async (): Promise<void> => {
    if (row.per === 'key' && shopKeys >= SETTLED_KEYS_MIN)
      await settle(store.pids, SETTLE.intervalSeconds, SETTLE.secondsMax)
  }
  await row.prepare?.(store).then(finishBackgroundWork)
  const calls = row.per === 'call' ? flags.calls : 1
  // An unmeasured part lets V8 compile the code of a call, and a command cache its code.
  if (row.per !== 'key') await repeat(calls / 4)
  const before = costSoFar(store)
  await repeat(calls)
  const { caller } = costSoFar(store)
  // The flushes and compactions that a bulk call causes belong to its cost.
  await finishBackgroundWork()
  const { nodes } = costSoFar(store)
  const units = row.per === 'key' ? shopKeys * (row.share ?? 1) : calls
  return { nodes: (nodes - before.nodes) / units, caller: (caller - before.caller) / units }
}

function costSoFar({ pids }: Store): Cost {
  const { user, system } = process.cpuUsage()
  return { nodes: total(pids, exactCpuMicros), caller: user + system + childrenMicros() }
}

await runInSandbox(run, flags.dir)
