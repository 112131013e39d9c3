import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { roleOf, USERS } from '../../support/server/users.ts'
import { SecuredCluster } from '../access/secured-cluster.ts'
import { Connection, keysApart } from './connection.ts'

const [A = '', B = ''] = keysApart(4, 2)

/** `ada` may read and write database 0 and all channels. `bob` may only read them. */
function start() {
  const secured = new SecuredCluster('redis users', { partitions: 4 }).enable()
  const { cluster } = secured
  const read = ['{redis:0}', 'redis:0:', 'redis:channel:'].map(utf8)
  const roles = USERS.roles
    .with(0, roleOf('ada', { read, write: read }))
    .with(1, roleOf('bob', { read }))
  expect(secured.change({ type: 'user import', policy: { ...USERS, roles } })).toBe('')
  cluster.run(1_000)
  const connect = (user: string): Connection => {
    const redis = new Connection(cluster)
    redis.session.principal = user
    return redis
  }
  connect('ada').run('set placed 1')
  return { cluster, connect }
}

test('each pop of a batch has the permissions of its own user', () => {
  const { connect } = start()
  const pops = ['ada', 'bob', 'ada'].map((user) => connect(user).block(`blpop ${A} ${B} 0`))
  connect('ada').run(`rpush ${B} 1 2`)
  const denied = expect.stringMatching(/^-NOPERM/)
  expect(pops.map((pop) => pop.wait())).toEqual([[B, '1'], denied, [B, '2']])
})

test('message counters need no permission, and FLUSHALL delays no message', () => {
  const { cluster, connect } = start()
  const [ada, admin] = [connect('ada'), connect('')]
  const received = admin.subscribe()
  const publish = (keys: string) => ada.sendExec(`del ${keys}`, `publish news ${received.length}`)
  for (const keys of [A, `${A} ${B}`, A]) {
    publish(keys)
    cluster.run(200)
    expect(admin.pipeline(['flushall', 'keys *', 'dbsize'])).toEqual(['OK', [], 0])
  }
  expect(received).toEqual(['news 0', 'news 1', 'news 2'])
})
