import { expect, test } from 'vitest'
import { isUnsupportedCommand } from '../../../../src/cli/redis/source-connection.ts'
import { ReplyError } from '../../../../src/client/redis/reply.ts'
import { MemoryEngine } from '../../../compatibility/redis/memory-engine.ts'
import { plainReply } from '../../../simulation/redis/plain-reply.ts'

test.each([
  ['hpttl h fields 1 a', 'ERR', true],
  ['incr s', 'ERR', false],
  ['hget s a', 'WRONGTYPE', false]
])('cluster version 2 answers "%s" with %s; unsupported: %s', (command, code, isUnsupported) => {
  const engine = Object.assign(new MemoryEngine(), { clusterVersion: 2 })
  engine.call('set', 's', 'text')
  const error = new ReplyError(String(plainReply(engine.call(...command.split(' ')))).slice(1))
  expect([error.code, isUnsupportedCommand(error)]).toEqual([code, isUnsupported])
})

test('the recorded reply of Redis 7.2 to HPTTL means that it is unsupported', () => {
  const text = "ERR unknown command 'hpttl', with args beginning with: 'h' "
  expect(isUnsupportedCommand(new ReplyError(text))).toBe(true)
})
