import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { fileURLToPath } from 'node:url'

// `npm run bench -- NAME [options]` builds the package and runs one benchmark.

interface Benchmark {
  readonly about: string
  /** Default: `NAME/run.ts`. */
  readonly program?: string
  /** The program serves several benchmarks, and takes the name as its first argument. */
  readonly takesName?: true
  /** Runs the sources, and needs no build. */
  readonly usesSources?: true
}

const APPLICATION = { program: 'applications/run.ts', takesName: true } as const

const BENCHMARKS: Readonly<Record<string, Benchmark>> = {
  load: { about: 'puts, gets and transactions through the client and HTTP (the default)' },
  compare: { about: 'this build against another commit' },
  peers: { about: 'KeyMesh against etcd, ZooKeeper, NATS and Redis' },
  'load-test': { about: "the README's autocannon command on new clusters, against etcd" },
  ycsb: { about: 'the YCSB workloads on a million records, warm and cold, against etcd' },
  'ycsb:limits': {
    about: 'disk writes, space, memory and restarts of one node with five million records',
    program: 'ycsb/run-limits.ts'
  },
  'ycsb:plot': {
    about: 'the results of ycsb as an SVG',
    program: 'ycsb/run-plot.ts',
    usesSources: true
  },
  tpcc: { about: "TPC-C, a wholesaler's transactions, against etcd", ...APPLICATION },
  smallbank: { about: "SmallBank, a bank's short transactions, against etcd", ...APPLICATION },
  retwis: { about: "Retwis, a social network's transactions, against etcd", ...APPLICATION },
  logs: { about: 'one, three and 64 Raft logs against etcd, from one caller to 1,024' },
  interference: { about: 'how much a tenth of each ordinary load slows each other one' },
  overload: { about: 'how much gets through at 2 to 10 times the load that a cluster can serve' },
  links: { about: 'long and thin links between the nodes, against etcd' },
  redis: { about: 'the Redis interface against Redis and the client' },
  survey: { about: 'CPU time of each call and command, on a small store and on a large one' },
  tables: { about: 'the calls of tables' },
  backup: { about: 'backup, verify and restore' },
  standby: { about: 'the lag of a standby and of an archive, catching up, promote and switch' },
  history: { about: 'the cost of history, and the delay of the feed' },
  faults: { about: 'failover and graceful shutdown' },
  idle: { about: 'CPU time and memory of idle nodes' },
  rebuild: { about: 'the time until a replaced node has its data, against etcd' },
  growth: { about: 'throughput of 3 to 9 nodes on emulated machines, or of a running cluster' },
  'growth:plot': {
    about: 'the results of growth as an SVG',
    program: 'growth/run-plot.ts',
    usesSources: true
  },
  processes: { about: 'one process per machine against several' }
}

const HELP = [
  'npm run bench -- [NAME] [options]',
  ...Object.entries(BENCHMARKS).map(([name, { about }]) => `  ${name.padEnd(15)}${about}`),
  '`npm run bench -- NAME --help` lists the options of a benchmark.'
].join('\n')

async function main(args: readonly string[]): Promise<void> {
  const [first = '-'] = args
  const [name = '', ...options] = first.startsWith('-') ? ['load', ...args] : args
  if (first === '--help') return console.log(HELP)
  if (!Object.hasOwn(BENCHMARKS, name)) {
    console.error(`there is no benchmark ${name}\n${HELP}`)
    process.exit(2)
  }
  const { program = `${name}/run.ts`, takesName, usesSources } = BENCHMARKS[name] as Benchmark
  if (!usesSources && !options.includes('--help')) build()
  // The benchmark runs in this process, so that it receives Ctrl-C and decides the exit code.
  const url = new URL(program, import.meta.url)
  process.argv.splice(1, Infinity, fileURLToPath(url), ...(takesName ? [name] : []), ...options)
  await import(url.href)
}

function build(): void {
  const { status } = spawnSync('npm', ['run', '--silent', 'build'], { stdio: 'inherit' })
  if (status !== 0) process.exit(status ?? 1)
}

await main(process.argv.slice(2))
