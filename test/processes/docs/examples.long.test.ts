import { resolve } from 'node:path'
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

// Runs the examples of the README that need their own node.

const examples = readManual().flatMap(parseExamples)

function scenario(name: (typeof SCENARIOS)[number]): Example {
  return examples.find(({ info }) => info.endsWith(` long=${name}`)) as Example
}

function openTerminal(...args: ConstructorParameters<typeof Terminal>): Terminal {
  const terminal = new Terminal(...args)
  onTestFinished(() => terminal[Symbol.asyncDispose]())
  return terminal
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
