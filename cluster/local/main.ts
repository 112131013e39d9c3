import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, openSync, readFileSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { makeDirectory } from '../../src/core/storage/disk/directory-sync.ts'
import { UserError } from '../arguments.ts'
import { NodeExitError, type NodeProcess } from '../nodes.ts'
import { ProcessCluster } from '../process-cluster.ts'
import { isRunning, openControl, stopRunning } from './control.ts'
import { checkTopology, resolveTopology, type Topology } from './topology.ts'

// `npm run cluster` runs a cluster on loopback, with one process per node.

const POLL_MS = 50
const PORT_MAX = 65_535
/** The exit code of a node that no restart can help, such as a removed one. */
const EXIT_FOR_GOOD = 2

/** The ports of node 1; the other nodes use the following ports. 0 selects free ports. */
type FirstPorts = Readonly<Record<'httpPort' | 'p2pPort' | 'redisPort', number>>

const HELP = `npm run cluster -- [--nodes 3] [--replicas 3] [--partitions 64] [--data .keymesh]
                  [--fresh] [--http-port 8101] [--p2p-port 7101] [--redis-port 6101]
                  [--detach] | --stop [--data DIR]`

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      nodes: { type: 'string' },
      replicas: { type: 'string' },
      partitions: { type: 'string' },
      data: { type: 'string', default: '.keymesh' },
      fresh: { type: 'boolean', default: false },
      'http-port': { type: 'string', default: '8101' },
      'p2p-port': { type: 'string', default: '7101' },
      'redis-port': { type: 'string' },
      detach: { type: 'boolean', default: false },
      stop: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false }
    }
  })
  if (values.help) {
    console.log(HELP)
    return 0
  }
  if (values.data === '') throw new UserError('--data is empty; pass a directory')
  const data = resolve(values.data)
  if (values.stop) {
    console.log((await stopRunning(data)) ? 'stopped' : `no cluster is running on ${values.data}`)
    return 0
  }
  const requested = parseTopology(values)
  checkTopology(requested)
  const httpPort = parseInteger('http-port', values['http-port'], PORT_MAX)
  const p2pPort = parseInteger('p2p-port', values['p2p-port'], PORT_MAX)
  // A cluster on other HTTP ports may run beside one on the default ports.
  const redisText = values['redis-port'] ?? (httpPort === 8101 ? '6101' : '0')
  const redisPort = parseInteger('redis-port', redisText, PORT_MAX)
  if (await isRunning(data))
    throw new UserError(`a cluster is already running on ${values.data}; stop it with --stop`)
  if (values.fresh) rmSync(data, { recursive: true, force: true })
  createDataDirectory(data)
  if (values.detach) return await runDetached(data)
  const topology = resolveTopology(data, requested)
  return await run(data, topology, { httpPort, p2pPort, redisPort })
}

function parseTopology(values: {
  readonly nodes?: string | undefined
  readonly replicas?: string | undefined
  readonly partitions?: string | undefined
}): Partial<Topology> {
  const { nodes, replicas, partitions } = values
  return {
    ...(nodes === undefined ? {} : { nodes: parseInteger('nodes', nodes) }),
    ...(replicas === undefined ? {} : { replicas: parseInteger('replicas', replicas) }),
    ...(partitions === undefined ? {} : { partitions: parseInteger('partitions', partitions) })
  }
}

function parseInteger(name: string, text: string, max = 99_999): number {
  const value = Number(text)
  if (/^\d{1,5}$/.test(text) && value <= max) return value
  throw new UserError(`--${name} must be an integer up to ${max}; got ${text}`)
}

function createDataDirectory(data: string): void {
  try {
    makeDirectory(data)
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new UserError(`--data: cannot create ${data}: ${reason}`, { cause })
  }
}

async function run(data: string, topology: Topology, ports: FirstPorts): Promise<number> {
  const stopRequest = Promise.withResolvers<void>()
  let stopping = false
  const stop = (): void => {
    stopping = true
    stopRequest.resolve()
  }
  process.on('SIGINT', stop)
  process.on('SIGTERM', stop)
  const control = await openControl(data, stop)
  const hasData = (number: number): boolean => existsSync(join(data, `node-${number}`))
  const all = Array.from({ length: topology.nodes }, (_, i) => i + 1)
  const existing = all.filter(hasData)
  // The first node would bootstrap a new cluster if its directory had been deleted.
  let numbers = [...new Set([...existing, ...all])]
  let cluster = clusterOf(data, topology, ports, numbers)
  const startWithout = async (error: unknown): Promise<ProcessCluster> => {
    if (!(error instanceof NodeExitError) || error.exitStatus !== EXIT_FOR_GOOD) throw error
    const i = cluster.nodes.findIndex(({ log }) => log === error.log)
    const failed = numbers[i] ?? 0
    numbers = numbers.filter((number) => number !== failed)
    if (!existing.includes(failed) || !existing.includes(numbers[0] ?? 0)) throw error
    console.log(`node ${failed} in ${cluster.directoryOf(i)} does not start: ${error.message}`)
    await cluster.stop()
    if (stopping) throw error
    cluster = clusterOf(data, topology, ports, numbers)
    return await cluster.start().catch(startWithout)
  }
  const starting = cluster.start().catch(startWithout)
  try {
    if ((await Promise.race([starting, stopRequest.promise])) === undefined) return 0
    await printUsage(cluster, numbers)
    const exits = cluster.nodes.map(async (node, i) => {
      const exitStatus = await node.exited()
      if (!stopping)
        console.log(`node ${numbers[i]} exited (${exitStatus}); the other nodes keep running`)
    })
    await Promise.race([stopRequest.promise, Promise.all(exits)])
    stopping = true
    return 0
  } catch (error) {
    // Ctrl-C reaches all processes at once, so nodes that are still starting exit early.
    if (!stopping) throw error
    return 0
  } finally {
    await cluster.stop()
    // A node may have been started while the others were stopping.
    await starting.then(
      () => {},
      () => cluster.stop()
    )
    control.close()
  }
}

function clusterOf(
  data: string,
  topology: Topology,
  ports: FirstPorts,
  numbers: readonly number[]
): ProcessCluster {
  const environment = {
    KEYMESH_WARM_UP: process.env.KEYMESH_WARM_UP ?? 'on',
    // Fail immediately if a port is in use.
    KEYMESH_START_TIMEOUT: '0s'
  }
  const portsOf = (i: number) => {
    const after = (first: number): number => (first === 0 ? 0 : first + (numbers[i] ?? 1) - 1)
    return { p2p: after(ports.p2pPort), http: after(ports.httpPort), redis: after(ports.redisPort) }
  }
  const owner = { directory: data, add: (node: NodeProcess) => node }
  return new ProcessCluster(owner, {
    ...topology,
    nodes: numbers.length,
    numbers,
    portsOf,
    environment
  })
}

async function printUsage(
  { nodes, urls }: ProcessCluster,
  numbers: readonly number[]
): Promise<void> {
  const seed = (await nodes[0]?.listening()) ?? ''
  const redisUrls = await Promise.all(nodes.map((node) => node.listening('redis')))
  const url = urls[0]
  console.log()
  nodes.forEach((node, i) => {
    console.log(`  node ${numbers[i]}   ${urls[i]}   pid ${node.pid}   log ${node.logFile}`)
  })
  console.error(`\n  Console: ${url}/ui/`)
  console.log(`
  curl -X PUT ${url}/v1/kv/hello -d world && curl ${url}/v1/kv/hello
  node --input-type=module -e "import { connect } from 'keymesh'; ${clientLine(seed)}"
  npx autocannon -c 50 -d 10 -m PUT -b world ${url}/v1/kv/hello

  Redis clients connect to any of ${redisUrls.join(' ')}

ready: ${nodes.length} nodes`)
}

function clientLine(seed: string): string {
  const address = seed.replace(/\/p2p\/.*$/, '')
  const use = "await kv.put('hello', { from: 'me' }); console.log(await kv.get('hello'))"
  return `const kv = await connect({ seeds: '${address}' }); ${use}; await kv.close()`
}

/** Runs this program as a detached process and forwards its output until the cluster is ready. */
async function runDetached(data: string): Promise<number> {
  const logFile = join(data, 'cluster.log')
  rmSync(logFile, { force: true })
  const log = openSync(logFile, 'a')
  const args = process.argv.slice(2).filter((arg) => arg !== '--detach' && arg !== '--fresh')
  const child = spawn(process.execPath, [fileURLToPath(import.meta.url), ...args], {
    detached: true,
    stdio: ['ignore', log, log]
  })
  closeSync(log)
  let code: number | null | undefined
  child.once('exit', (exitCode) => {
    code = exitCode ?? 1
  })
  await once(child, 'spawn')
  let printedLength = 0
  for (;;) {
    const text = existsSync(logFile) ? readFileSync(logFile, 'utf8') : ''
    process.stdout.write(text.slice(printedLength))
    printedLength = text.length
    if (/^ready: \d+ nodes$/m.test(text)) break
    if (code !== undefined) return code ?? 1
    await wait(POLL_MS)
  }
  child.unref()
  return 0
}

try {
  process.exitCode = await main()
} catch (error) {
  // These errors are written for users, so the stack trace is omitted.
  console.error(error instanceof Error ? error.message : error)
  const isUserError =
    error instanceof UserError || (error as NodeJS.ErrnoException).code !== undefined
  process.exitCode = isUserError ? 2 : 1
}
