import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { releasedBuild } from '../../support/processes/released.ts'
import { securedNode, userToken } from '../node/secured-node.ts'

// Users with issuers need a command line of version 4.

const { node, seedsFor } = await securedNode()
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
