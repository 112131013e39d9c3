import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { createNode } from '../../../src/node/index.ts'
import { BIN, runCommand } from '../command.ts'
import { NodeSandbox } from '../harness.ts'
import { securedNode, userToken } from '../node/secured-node.ts'
import { releasedBuild } from '../released.ts'

// Users with issuers need version 4, both of the command line and of the cluster.

const { node, open, seedsFor } = await securedNode()
const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

const asRoot = (program: string, ...args: string[]) =>
  runCommand([...args, '--seed', String(seedsFor('libp2p')), '--timeout', '60s'], {
    program,
    environment: { KEYMESH_TOKEN: userToken('root') }
  })

test('an older command line is told to update, and changes no user', async ({ skip }) => {
  const { program } = releasedBuild(3) ?? skip()
  const file = join(sandbox.directory, 'refused')
  const { users } = node.server.access.policy
  const refusal = { code: 2, stderr: expect.stringContaining('update this program') }
  expect(await asRoot(program, 'user', 'token', 'ada')).toMatchObject(refusal)
  expect(await asRoot(program, 'backup', file, '--with-users')).toMatchObject(refusal)
  expect(existsSync(file)).toBe(false)
  expect(node.server.access.policy.users).toEqual(users)
})

test('a restore into an older cluster stops before its first write', async ({ skip }) => {
  const build = releasedBuild(3) ?? skip()
  const [data, file] = [join(sandbox.directory, 'node'), join(sandbox.directory, 'backup')]
  await using kv = await open(userToken('root'))
  await kv.put('k', 'saved')
  expect(await asRoot(BIN, 'backup', file, '--with-users')).toMatchObject({ code: 0 })

  const options = { data, listen: '127.0.0.1:0', http: 0, bootstrap: true, partitions: 2 }
  const released: { createNode: typeof createNode } = await import(build.module('node/index.js'))
  {
    await using old = await released.createNode(options)
    await old.ready
    await old.kv.put('k', 'current')
  }
  await using updated = await createNode(options)
  await updated.ready
  const { stderr } = await runCommand(['restore', file, '--seed', String(updated.p2p)])
  expect(stderr).toContain('needs cluster version 4')
  expect(await updated.kv.get('k')).toBe('current')
})
