import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { waitForLeaders } from '../../../cluster/nodes.ts'
import { freePorts } from '../../../cluster/ports.ts'
import {
  type Example,
  parseCommands,
  parseExamples,
  readManual,
  type SCENARIOS
} from '../../docs/examples.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Terminal } from './terminal.ts'

// Runs the examples that start or change a cluster. A directory and a loopback port stand for each
// machine.

const examples = readManual().flatMap(parseExamples)
const CLIENT = { KEYMESH_CLUSTER_KEY_FILE: 'key', KEYMESH_TIMEOUT: '30s' }

function scenario(name: (typeof SCENARIOS)[number]): Example {
  return examples.find(({ info }) => info.endsWith(` long=${name}`)) as Example
}

function openTerminal(...args: ConstructorParameters<typeof Terminal>): Terminal {
  const terminal = new Terminal(...args)
  onTestFinished(() => terminal[Symbol.asyncDispose]())
  writeFileSync(join(terminal.directory, 'key'), 'ab'.repeat(32))
  writeFileSync(join(terminal.directory, 'token'), 'cd'.repeat(32))
  return terminal
}

function openMachine(ports: readonly number[], index: number): Terminal {
  const replacements: Record<string, string> = {
    '/var/lib/keymesh': 'data',
    '0.0.0.0:7101': `127.0.0.1:${ports[index]}`,
    '0.0.0.0:8101': '127.0.0.1:0'
  }
  for (const [i, port] of ports.entries()) {
    replacements[`node-${i + 1}:7101`] = `localhost:${port}`
  }
  return openTerminal(replacements, { KEYMESH_HTTP: '127.0.0.1:0', KEYMESH_PARTITIONS: '4' })
}

function openClient(ports: readonly number[], replacements = {}): Terminal {
  return openTerminal(replacements, { ...CLIENT, KEYMESH_SEED: `127.0.0.1:${ports[0]}` })
}

/** Returns the id of the node when it is ready. */
async function startNode(machine: Terminal, example: Example): Promise<string> {
  const ready = /^ready: .*\/p2p\/(\w+)\n/m
  await machine.runExample(example)
  await expect.poll(() => machine.output, { timeout: READY_MS_MAX }).toMatch(ready)
  return ready.exec(machine.output)?.[1] ?? ''
}

test('keymesh dev starts a store', async () => {
  const [p2p, http] = await freePorts(2)
  const terminal = openTerminal(
    { 'keymesh dev': `keymesh dev --listen 127.0.0.1:${p2p}` },
    { KEYMESH_HTTP: `127.0.0.1:${http}`, KEYMESH_SEED: `127.0.0.1:${p2p}` }
  )
  await terminal.runExample(scenario('dev'))
  await expect.poll(() => terminal.output, { timeout: READY_MS_MAX }).toContain('curl')
  await terminal.run('keymesh put a 1')
})

test('the load test writes many keys without an error', async () => {
  await using sandbox = new NodeSandbox()
  const url = await sandbox.start('node', ['--bootstrap', '--partitions', '4']).ready(READY_MS_MAX)
  await waitForLeaders(url, READY_MS_MAX)
  const autocannon = resolve('node_modules/.bin/autocannon')
  const terminal = openTerminal(
    { 'npx autocannon': autocannon, '-d 10': '--amount 200', 'http://127.0.0.1:8101': url },
    {}
  )
  // The figures differ in every run. Any errors would be reported before or after the last line.
  const summary = /# of samples: \d+\n\n\S+ requests in .* read\n$/
  for (const { line } of parseCommands(scenario('load-test'))) await terminal.run(line, summary)
  const response = await fetch(`${url}/v1/kv?prefix=load/&limit=1000`)
  expect(await response.json()).toHaveProperty('entries.length', 200)
})

test('a store is backed up and restored', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '30s' }
  await openTerminal({}, environment).runExample(scenario('backup'))
  await openTerminal({}, environment).runExample(scenario('export'))
  await openTerminal({}, environment).runExample(scenario('names'))
})

test('a mistake is found in the history, undone and erased', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '30s' }
  const terminal = openTerminal({ 'http://127.0.0.1:8101': url }, environment)
  await terminal.run('keymesh cluster set history 24h')
  for (const example of examples) {
    if (example.location.startsWith('docs/history.md') && example.kind === 'scenario')
      await terminal.runExample(example)
  }
  await terminal.run(`curl ${url}/v1/history/config/mode`, /^\{"versions":\[\]/)
})

test('a cluster is formed, grown, shrunk and recovered', { timeout: 300_000 }, async () => {
  const ports = await freePorts(4)
  const survivor = openMachine(ports, 0)
  const machines = [survivor, openMachine(ports, 1), openMachine(ports, 2)]
  await Promise.all(machines.map((machine) => startNode(machine, scenario('form'))))
  const id = await startNode(openMachine(ports, 3), scenario('add'))
  const client = openClient(ports, { '3fGh7KqW': id.slice(-8) })
  await client.run('keymesh put a 1')
  await client.runExample(scenario('change'))

  await Promise.all(machines.map((machine) => machine.stop()))
  await survivor.runExample(scenario('recover'))
  await startNode(survivor, scenario('form'))
  await client.run('keymesh get a', /^1$/m)
  await Promise.all([1, 2].map((i) => startNode(openMachine(ports, i), scenario('form'))))
  await client.run('keymesh cluster set replicas 3 --wait')
})

test('users are set up, audited and recovered', async () => {
  const [node, clients, http] = await freePorts(3)
  const terminal = openTerminal(
    { ':7201': `:${clients}`, ':8101': `:${http}`, '/var/lib/keymesh': 'data' },
    { KEYMESH_TIMEOUT: '30s' }
  )
  const addresses = `--listen 127.0.0.1:${node} --client-listen 127.0.0.1:${clients} --http ${http}`
  await terminal.run(
    `keymesh start --data data --bootstrap --partitions 4 --audit audit.log ${addresses}`,
    /^ready: /m
  )
  await terminal.run(`export KEYMESH_SEED=127.0.0.1:${node}`)
  for (const name of ['users', 'enable-auth', 'change-users', 'audit'] as const)
    await terminal.runExample(scenario(name))
  await terminal.run('cp root.token lost.token')
  await terminal.runExample(scenario('lost-tokens'))
  await terminal.run('keymesh status', /1 of 1 up/)
  await terminal.run('! keymesh status --token-file lost.token', /unauthenticated/)
})

test('the command line connects through an https:// seed', async () => {
  const [node, clients, http] = await freePorts(3)
  const terminal = openTerminal(
    { ':7101': `:${node}`, ':8101': `:${http}` },
    { KEYMESH_TIMEOUT: '30s', KEYMESH_CLIENT_LISTEN: `127.0.0.1:${clients}` }
  )
  await terminal.runExample(scenario('tls'))
  await terminal.run(`export KEYMESH_SEED=https://127.0.0.1:${http}`)
  await terminal.run('! keymesh get greeting', /SELF_SIGNED_CERT.*--ca FILE/)
  await terminal.run('! keymesh get greeting --ca node.pem', /holds no certificate/)
  await terminal.run(`! keymesh get greeting --seed http://127.0.0.1:${http}`, /use https:/)
  await terminal.run('export KEYMESH_CA=node.crt')
  await terminal.run(`! keymesh get greeting --seed https://localhost:${http}`, /certificate lists/)
  await terminal.runExample(scenario('users'))
  await terminal.run('keymesh get greeting --token-file root.token', /hello/)
  await terminal.run('keymesh auth enable')
  await terminal.run('! keymesh get greeting --token-file ada.token', /forbidden/)
})
