import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { parseCommands, parseExamples, readManual, type SCENARIOS } from '../../docs/examples.ts'
import { realOutputPattern } from '../../docs/real-output.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Terminal } from './terminal.ts'

// Follows the guides for operators. A directory and a loopback address stand for each machine.

type Scenario = (typeof SCENARIOS)[number]
type Strings = Readonly<Record<string, string>>

const examples = readManual().flatMap(parseExamples)
const CURL = 'curl -H "Authorization: Bearer $(cat token)"'
const SETTINGS = { KEYMESH_TIMEOUT: '30s', KEYMESH_WARM_UP: 'off' }

function openTerminal(replacements: Strings, environment: Strings = {}): Terminal {
  const terminal = new Terminal(replacements, { ...SETTINGS, ...environment })
  onTestFinished(() => terminal[Symbol.asyncDispose]())
  writeFileSync(join(terminal.directory, 'key'), 'ab'.repeat(32))
  writeFileSync(join(terminal.directory, 'token'), 'cd'.repeat(32))
  return terminal
}

/** Runs all blocks of these scenarios. */
async function follow(terminal: Terminal, ...names: readonly Scenario[]): Promise<void> {
  for (const name of names) {
    const blocks = examples.filter(({ info }) => info.endsWith(` long=${name}`))
    for (const { line, output } of blocks.flatMap(parseCommands))
      await terminal.run(line, output === undefined ? /^/ : realOutputPattern(output))
  }
}

/** Maps the addresses and the data directory of the manual to those of the test. */
async function localAddresses(): Promise<{ replacements: Strings; tokenPort: number }> {
  const [node, tokenPort = 0, http] = await freePorts(3)
  const ports = { ':7101': `:${node}`, ':7201': `:${tokenPort}`, ':8101': `:${http}` }
  return {
    replacements: { '10.0.0.': '127.0.0.', ...ports, '/var/lib/keymesh': 'data' },
    tokenPort
  }
}

async function startSingleNode(sandbox: NodeSandbox, name: string) {
  const tokenSeed = `127.0.0.1:${(await freePorts(1))[0]}`
  const args = ['--bootstrap', '--partitions', '4', '--client-listen', tokenSeed]
  const node = sandbox.start(name, args)
  const url = await node.ready(READY_MS_MAX)
  return { url, seed: await node.listening(), tokenSeed }
}

test('a cluster is formed, watched, changed, tuned and recovered', {
  timeout: 600_000
}, async () => {
  const { replacements, tokenPort } = await localAddresses()
  const openMachine = (n: number): Terminal => {
    const own = {
      '--listen 10.0.0.1': `--listen 10.0.0.${n}`,
      '--http 10.0.0.1': `--http 10.0.0.${n}`
    }
    const clients = { KEYMESH_CLIENT_LISTEN: `127.0.0.${n}:${tokenPort}` }
    return openTerminal({ ...own, ...replacements }, clients)
  }
  const start = async (machine: Terminal, name: Scenario = 'form'): Promise<void> => {
    await follow(machine, name)
    await expect.poll(() => machine.output, { timeout: READY_MS_MAX }).toMatch(/^ready: /m)
  }
  const machines = [1, 2, 3, 4].map(openMachine)
  const [first, , third, fourth] = machines as [Terminal, Terminal, Terminal, Terminal]
  await Promise.all(machines.slice(0, 3).map((machine) => start(machine)))
  const deadId = /^ready: .*(\w{8})$/m.exec(third.output)?.[1] ?? ''
  const admin = openTerminal({ ...replacements, '7kLYmYaH': deadId })
  await follow(admin, 'first-status', 'can-stop', 'scrape')
  await admin.run('keymesh put user:1 Ada')
  await start(fourth, 'add')
  await follow(admin, 'moves', 'drain', 'moves')
  await admin.run('keymesh status --wait')

  await third.stop('SIGKILL')
  await follow(admin, 'degraded')
  await admin.run(`${CURL} 'http://10.0.0.1:8101/v1/kv/user:1#[1-3000]' -Z | wc -c`)
  await follow(admin, 'usage')
  // The nodes are listed in the order of their random ids.
  const [listing, ...removal] = examples
    .filter(({ info }) => info.endsWith(' long=replace'))
    .flatMap(parseCommands)
  const byState = listing?.output?.trimEnd().split('\n').toSorted(compareStates).join('\n')
  await admin.run(`${listing?.line} | LC_ALL=C sort -s -b -k2,2`, realOutputPattern(byState ?? ''))
  for (const { line, output = '' } of removal) await admin.run(line, realOutputPattern(output))
  // Balancing by load needs recent work at the current leaders.
  await admin.run(`${CURL} -X PUT -d Ada 'http://10.0.0.1:8101/v1/kv/user:[1-3000]' -Z | wc -c`)
  await follow(admin, 'tuning')

  await Promise.all(machines.map((machine) => machine.stop()))
  await follow(first, 'recover')
  await start(first)
  await admin.run('keymesh get user:1', /^Ada$/)
  await Promise.all([2, 3].map((n) => start(openMachine(n))))
  await admin.run('keymesh cluster set replicas 3 --wait')
})

function compareStates(a: string, b: string): number {
  const [first = '', second = ''] = [a, b].map((row) => row.split(/ +/)[1])
  return Number(first > second) - Number(first < second)
}

test('users are set up, audited and recovered', async () => {
  const { replacements } = await localAddresses()
  const terminal = openTerminal({ 'keymesh:7201': '127.0.0.1:7201', ...replacements })
  const addresses = '--listen 127.0.0.1:7101 --client-listen 127.0.0.1:7201 --http 127.0.0.1:8101'
  await terminal.run(
    `keymesh start --data data --bootstrap --partitions 4 --audit audit.log ${addresses}`,
    /^ready: /m
  )
  await terminal.run('export KEYMESH_SEED=127.0.0.1:7101')
  await follow(terminal, 'users', 'enable-auth', 'change-users', 'audit', 'scrape')
  await terminal.run('cp root.token lost.token')
  await follow(terminal, 'lost-tokens')
  await terminal.run('keymesh status', /1 of 1 up/)
  await terminal.run('! keymesh status --token-file lost.token', /unauthenticated/)

  // What `km` runs in a pod, which has only the seed for the cluster key.
  const [inPod] = /sh -c .* - /.exec(readFileSync('docs/kubernetes.md', 'utf8')) ?? []
  await terminal.run('export KEYMESH_SEED=127.0.0.1:7101 KEYMESH_TOKEN_FILE=')
  await terminal.run(`${inPod} status < root.token`, /1 of 1 up/)
})

test('the command line connects through an https:// seed', async () => {
  const { replacements, tokenPort } = await localAddresses()
  const terminal = openTerminal(replacements, { KEYMESH_CLIENT_LISTEN: `127.0.0.1:${tokenPort}` })
  await follow(terminal, 'tls')
  await terminal.run('export KEYMESH_SEED=https://127.0.0.1:8101')
  await terminal.run('! keymesh get greeting', /UNABLE_TO_VERIFY.*--ca FILE/)
  await terminal.run('! keymesh get greeting --ca node.pem', /holds no certificate/)
  await terminal.run('! keymesh get greeting --seed http://127.0.0.1:8101', /use https:/)
  await terminal.run('export KEYMESH_CA=ca.crt')
  await terminal.run('! keymesh get greeting --seed https://localhost:8101', /lists: .*127\.0/)
  await follow(terminal, 'users')
  await terminal.run('keymesh get greeting --token-file root.token', /hello/)
  await terminal.run('keymesh auth enable')
  await terminal.run('! keymesh get greeting --token-file ada.token', /forbidden/)
})

test('a lost cluster is replaced from a backup, with its users', async () => {
  await using sandbox = new NodeSandbox()
  const start = (name: string) => startSingleNode(sandbox, name)
  const [lost, replacement] = await Promise.all([start('lost'), start('new')])
  const terminal = openTerminal({}, { KEYMESH_SEED: lost.seed })
  await terminal.run('keymesh role add admin --admin')
  await terminal.run('keymesh user add root --role admin > root.token')
  await follow(terminal, 'backup')
  await terminal.run(`export KEYMESH_SEED=${replacement.seed}`)
  await follow(terminal, 'restore', 'names', 'export')
  await terminal.run('keymesh auth enable')
  await terminal.run(
    `keymesh get old/user:1 --token-file root.token --seed ${replacement.tokenSeed}`,
    /^Ada$/
  )
})

test('a mistake is found in the history, undone and erased', async () => {
  await using sandbox = new NodeSandbox()
  const { url, seed } = await startSingleNode(sandbox, 'node')
  const terminal = openTerminal({ 'http://127.0.0.1:8101': url }, { KEYMESH_SEED: seed })
  await terminal.run('keymesh cluster set history 24h')
  await follow(terminal, 'history')
  await terminal.run(`curl ${url}/v1/history/config/mode`, /^\{"versions":\[\]/)
})

test('a site is copied to the centre, and gets a standby', async () => {
  await using sandbox = new NodeSandbox()
  const start = (name: string) => startSingleNode(sandbox, name)
  const [site, centre, west] = await Promise.all([start('site'), start('centre'), start('west')])
  const terminal = openTerminal(
    { 'centre:7201': centre.tokenSeed, 'west-1:7101': west.seed },
    { KEYMESH_SEED: site.seed }
  )
  const grants = ['site/7/', '.copy/site/7/'].map((prefix) => `--read ${prefix} --write ${prefix}`)
  await terminal.run(`keymesh role add site ${grants.join(' ')} --seed ${centre.seed}`)
  await terminal.run(`keymesh user add site --role site --seed ${centre.seed} > site.token`)
  await follow(terminal, 'copy')
  await terminal.run(`keymesh standby follow --seed west-1:7101 --from ${site.seed}`, /following/)
  await follow(terminal, 'standby-lag')
})
