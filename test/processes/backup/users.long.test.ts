import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { roleOf, tokenOf, USERS, userOf } from '../../support/server/users.ts'

const POLICY = {
  ...USERS,
  roles: [...USERS.roles, roleOf('saver', { read: [new Uint8Array(0)] })],
  users: [...USERS.users, userOf('saver')]
}

test('users save only what they may read, and only admins save users or restore', async () => {
  const sandbox = new NodeSandbox()
  const [data, file] = [join(sandbox.directory, 'node'), join(sandbox.directory, 'backup')]
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0' }
  const node = await startNode({ data, ...addresses, bootstrap: true, partitions: 2 })
  onTestFinished(() => node.stop().then(() => sandbox[Symbol.asyncDispose]()))
  await node.ready
  const { server } = node
  await changePolicy(server, { type: 'user import', policy: POLICY }, 60_000)
  await expect.poll(() => server.access.policy.listeners).toHaveLength(1)
  const seeds = server.access.policy.listeners.flatMap((listener) => listener.addresses)
  const runAs = (user: string, ...args: string[]) => {
    const environment = { KEYMESH_SEED: seeds.join(), KEYMESH_TOKEN: formatToken(tokenOf(user)) }
    return runCommand([...args, '--timeout', '60s'], { environment })
  }
  const as = async (user: string, ...args: string[]): Promise<string> => {
    const run = await runAs(user, ...args, '--json')
    return `${run.code} ${run.stdout}`
  }
  for (const key of ['ada/1', 'bob/1']) expect(await as('root', 'put', key, '1')).toMatch(/^0/)
  const own = ['backup', file, '--prefix', 'ada/']
  expect(await as('ada', ...own)).toMatch(/^0 .*"keys":1,/)
  for (const args of [
    ['backup', file],
    [...own, '--with-users'],
    ['restore', file]
  ]) {
    expect(await as('ada', ...args)).toMatch(/^2 .*"forbidden"/)
  }
  expect(await as('saver', 'backup', file)).toMatch(/^0/)
  expect(`${(await runCommand(['backup', 'verify', file])).stdout}`).toContain('without users')
  await expect.poll(() => server.membership.map?.lastBackupAt).toBeDefined()

  expect(await as('root', 'backup', file, '--prefix', '')).toMatch(/^0 .*"users":false/)
  expect(await as('root', 'backup', file)).toMatch(/^0 .*"users":true/)
  const names = () => server.access.policy.users.map(({ name }) => name)
  await changePolicy(server, { type: 'user remove', name: 'ada' }, 60_000)
  await expect.poll(names).not.toContain('ada')
  expect(await as('root', 'restore', file, '--prefix', 'ada/')).toMatch(/^0 .*"users":false/)
  expect(await as('root', 'restore', file, '--with-users')).toMatch(/^0 .*"users":true/)
  await expect.poll(names).toContain('ada')
  expect(await as('ada', 'get', 'ada/1')).toMatch(/^0/)
})
