import { execFile } from 'node:child_process'
import { cpSync, existsSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'
import {
  installNode,
  OLDEST_NODE,
  UNSUPPORTED_NODE
} from '../../support/processes/node-versions.ts'
import { Consumer } from '../consumer.ts'

// The package builds from a clone without node_modules, as in `npm install git+…` and `npm pack`,
// and runs on an early Node.js 26.

const run = promisify(execFile)
const ROOT = resolve(import.meta.dirname, '../../..')
const SOURCES = ['package.json', 'package-lock.json', 'tsconfig.json', 'tsconfig.build.json']

const sandbox = new NodeSandbox()
const consumer = new Consumer()
beforeAll(async () => {
  await consumer.install()
})
afterAll(async () => {
  consumer[Symbol.dispose]()
  await sandbox[Symbol.asyncDispose]()
})

test('a clone without node_modules builds the complete package', async () => {
  const clone = join(sandbox.directory, 'clone')
  for (const name of [...SOURCES, 'scripts', 'src']) {
    cpSync(join(ROOT, name), join(clone, name), { recursive: true })
  }
  // npm runs this script before `npm pack` and when it installs from git.
  await run('npm', ['run', 'prepare'], { cwd: clone })
  for (const file of ['client/index.js', 'client/index.d.ts', 'node/index.js', 'cli/main.js']) {
    expect(existsSync(join(clone, 'dist', file)), file).toBe(true)
  }
  expect(existsSync(join(clone, 'node_modules'))).toBe(false)
})

test('a node and a client run on the oldest Node.js', async () => {
  writeFileSync(
    join(consumer.directory, 'both.mjs'),
    `import { connect } from 'keymesh'
    import { createNode } from 'keymesh/node'
    const data = process.argv[2]
    const listen = ['/ip4/127.0.0.1/tcp/0']
    const node = await createNode({ data, listen, http: 'off', bootstrap: true })
    await node.ready
    const kv = await connect({ seeds: node.p2p })
    await kv.batch([{ put: 'a', value: 1 }, { put: 'b', value: 2 }])
    console.log(process.versions.node, await kv.getMany(['a', 'b']))
    await kv.close()
    await node.stop()`
  )
  const args = [join(consumer.directory, 'both.mjs'), join(sandbox.directory, 'data')]
  const { stdout } = await run(await installNode(OLDEST_NODE), args, { timeout: 60_000 })
  expect(stdout).toBe(`${OLDEST_NODE} [ 1, 2 ]\n`)
})

test('each way to begin names the cause on an older Node.js', async () => {
  const program = join(consumer.directory, 'old.mjs')
  const data = join(sandbox.directory, 'untouched')
  writeFileSync(
    program,
    `import { connect, createClient } from 'keymesh'
    import { createNode } from 'keymesh/node'
    import { simulate } from 'keymesh/testing'
    const seeds = '127.0.0.1:1'
    for (const begin of [
      () => connect({ seeds }),
      async () => createClient({ seeds }),
      () => createNode({ data: process.argv[2], listen: ['127.0.0.1:0'], http: 'off' }),
      () => simulate({}, () => {})
    ]) await begin().catch(({ code, message }) => console.log(code, message))`
  )
  const { stdout } = await run(await installNode(UNSUPPORTED_NODE), [program, data], {
    timeout: 60_000
  })
  expect(stdout).toBe(
    `invalid_argument KeyMesh needs Node.js 26 or newer; this is ${UNSUPPORTED_NODE}\n`.repeat(4)
  )
  expect(existsSync(data)).toBe(false)
})
