import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'
import { bundle, PROGRAM } from './runtime-bundle.ts'

/** They take 500 MB, so they are no devDependencies. Set RUNTIMES to a project that has them. */
const RUNTIMES = { bun: '1.5.0', deno: '2.9.6', workerd: '1.20261211.1' }
const ENV = { ...process.env, DO_NOT_TRACK: '1', DENO_NO_UPDATE_CHECK: '1' }

const run = promisify(execFile)
const sandbox = new NodeSandbox()
const consumer = new Consumer()
const project = process.env.RUNTIMES ?? join(sandbox.directory, 'runtimes')
const programOf = (name: string): string => join(project, 'node_modules', '.bin', name)
const seeds = { libp2p: '', WebSocket: '' }

beforeAll(async () => {
  if (process.env.RUNTIMES === undefined) await installRuntimes()
  await consumer.install({ allPackages: true })
  const cluster = await sandbox.cluster({ nodes: 1, partitions: 4 }).start()
  seeds.libp2p = cluster.seeds[0] ?? ''
  seeds.WebSocket = cluster.urls[0]?.replace('http', 'ws') ?? ''
}, 300_000)

afterAll(async () => {
  consumer[Symbol.dispose]()
  await sandbox[Symbol.asyncDispose]()
})

async function installRuntimes(): Promise<void> {
  const allowScripts = Object.fromEntries(Object.keys(RUNTIMES).map((name) => [name, true]))
  mkdirSync(project)
  writeFileSync(
    join(project, 'package.json'),
    JSON.stringify({ dependencies: RUNTIMES, allowScripts })
  )
  await run('npm', ['install', '--prefer-offline', '--no-audit', '--no-fund'], { cwd: project })
}

function expectSuccess(output: string): void {
  const [results, expected] = JSON.parse(output)
  expect(results).toEqual(expected)
}

test.each([
  ['bun', 'libp2p', ['--no-install']],
  ['bun', 'WebSocket', ['--no-install']],
  ['deno', 'libp2p', ['run', '--allow-net', '--allow-env', '--allow-sys']],
  ['deno', 'WebSocket', ['run', '--allow-net', '--allow-env', '--allow-sys']]
] as const)('the client works on %s over %s, and lets it exit', async (name, link, args) => {
  const call = `useClient({ seeds: '${seeds[link]}' }, '${name}/${link}/')`
  const source = `${PROGRAM}\nconsole.log(JSON.stringify([await ${call}, EXPECTED]))`
  const file = join(consumer.directory, 'program.js')
  writeFileSync(file, await bundle(consumer, source, { packages: 'external' }))
  const options = { cwd: consumer.directory, env: ENV, timeout: 60_000 }
  expectSuccess((await run(programOf(name), [...args, file], options)).stdout)
})

test('concurrent requests to a worker on workerd each use a client', async () => {
  const call = `useClient({ seeds: '${seeds.WebSocket}' }, 'workerd' + new URL(url).pathname)`
  const handler = `{ fetch: async ({ url }) => Response.json([await ${call}, EXPECTED]) }`
  const source = `${PROGRAM.replaceAll(/^export (\{.*)?/gm, '')}\nexport default ${handler}`
  const worker = await bundle(consumer, source, { platform: 'neutral', conditions: ['workerd'] })
  const [port] = await freePorts(1)
  writeFileSync(join(consumer.directory, 'worker.js'), worker)
  writeFileSync(join(consumer.directory, 'worker.capnp'), workerConfig(port as number))
  const child = spawn(programOf('workerd'), ['serve', 'worker.capnp'], {
    cwd: consumer.directory,
    stdio: ['ignore', 'inherit', 'inherit']
  })
  const exited = once(child, 'exit')
  try {
    const request = async (path: string) =>
      (await fetch(`http://127.0.0.1:${port}/${path}/`)).text()
    await expect.poll(() => request('first')).toBeDefined()
    for (const output of await Promise.all(['a', 'b', 'c'].map(request))) expectSuccess(output)
  } finally {
    child.kill('SIGKILL')
    await exited
  }
})

/** The worker has no modules of Node.js, and can reach only this machine. */
const workerConfig = (port: number): string => `
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = (
      modules = [(name = "worker.js", esModule = embed "worker.js")],
      compatibilityDate = "2025-09-01"
    )),
    (name = "internet", network = (allow = ["local"]))
  ],
  sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")]
);`
