import { expect, test } from 'vitest'
import { isUnsupportedCommand } from '../../../../src/cli/redis/source-connection.ts'
import { ReplyError } from '../../../../src/client/redis/reply.ts'
import { MemoryEngine } from '../../../support/redis/memory-engine.ts'
import { plainReply } from '../../../support/redis/plain-reply.ts'

test.each([
  ['incr s', 'ERR'],
  ['hget s a', 'WRONGTYPE']
])('"%s" fails with %s, but is supported', (command, code) => {
  const engine = new MemoryEngine()
  engine.call('set', 's', 'text')
  const error = new ReplyError(String(plainReply(engine.call(...command.split(' ')))).slice(1))
  expect([error.code, isUnsupportedCommand(error)]).toEqual([code, false])
})

test.each([
  ['Redis 7.2', "ERR unknown command 'hpttl', with args beginning with: 'h' "],
  ['an old cluster', 'ERR the request needs cluster version 3, but the cluster runs version 2']
])('the recorded reply of %s to HPTTL means that it is unsupported', (_, text) => {
  expect(isUnsupportedCommand(new ReplyError(text))).toBe(true)
})
