import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { ownerRole } from '../../support/server/users.ts'
import { securedNode, userToken, visitorToken } from './secured-node.ts'

const { change, open, http, seedsFor } = await securedNode()

const statusAs = (user: string, ...args: string[]) =>
  runCommand(['status', ...args, '--seed', String(seedsFor('libp2p')), '--timeout', '60s'], {
    environment: { KEYMESH_TOKEN: userToken(user) }
  })

test('an admin sees the requests and refusals of each user, and the busiest keys', async () => {
  await using kv = await open(userToken('ada'))
  for (let i = 0; i < 10; i++)
    await Promise.all(Array.from({ length: 100 }, () => kv.get('ada/hot')))
  for (const subject of ['a', 'b']) await http(await visitorToken({ subject }), 'GET /v1/kv/bob/k')
  await change({ type: 'role set', role: { ...ownerRole('bob'), rate: 1 } })
  await http(userToken('bob'), 'PUT /v1/kv/bob/k', 'x'.repeat(1_000_000))
  await http(userToken('bob'), 'GET /v1/kv/bob/k')

  const { stdout } = await statusAs('root', '--usage')
  for (const row of [
    /^ada +1000 +0 +0$/m,
    /^ada\/\* +2 +2 +0$/m,
    /^bob +1 +0 +1$/m,
    /^ada\/hot +\d+$/m
  ])
    expect(String(stdout)).toMatch(row)
  const usage = { users: [{ user: 'ada' }], keys: [{ key: 'ada/hot' }], unreachable: [] }
  const reply = await http(userToken('root'), 'GET /v1/cluster/usage?limit=1')
  expect(JSON.parse(reply.slice(4))).toMatchObject(usage)
  const json = await statusAs('root', '--usage', '--json')
  expect(JSON.parse(String(json.stdout)).usage.keys).toMatchObject(usage.keys)
})

test('the monitor permission is not enough', async () => {
  await change({ type: 'role set', role: { ...ownerRole('bob'), monitor: true } })
  expect((await statusAs('bob', '--usage')).stderr).toContain('lacks the admin permission')
  expect(await http(userToken('bob'), 'GET /v1/cluster/usage')).toMatch(/^403/)
})
