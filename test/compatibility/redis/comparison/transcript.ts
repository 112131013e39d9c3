import { createHash } from 'node:crypto'
import type { Argv } from '../../../../src/client/redis/reply.ts'
import { isBlocked } from '../../../../src/interfaces/redis/engine/command.ts'
import { encodeReply } from '../../../../src/interfaces/redis/server/reply-encoder.ts'
import { MemoryEngine } from '../../../support/redis/memory-engine.ts'

// A transcript has one line for each command, with its reply and its keyspace events.

export const RECORDED_COMMANDS = 1500
export const RECORDING = new URL('golden/digests.json', import.meta.url)

/** A RESP value. A scalar begins with its type character; an aggregate has it as first element. */
export type Resp = string | Resp[]

const COMMANDS_PER_BATCH = 3
const UNORDERED = /^(smembers|sinter|sunion|sdiff|spop|srandmember)$/
/** These fields of XINFO depend on the clock, on Redis's memory layout or on its version. */
const VARYING_FIELD = /^\$(idle|inactive|radix-tree-\w+|entries-read|lag)$/

export function parseResp(text: string): Resp[] {
  let at = 0
  const read = (): Resp => {
    const line = text.slice(at, text.indexOf('\r\n', at))
    const [type, length] = [line.charAt(0), Number(line.slice(1))]
    at += line.length + 2
    if (!'$*~%>'.includes(type)) return line
    if (length < 0) return `_${type}`
    if (type !== '$')
      return [type, ...Array.from({ length: length * (type === '%' ? 2 : 1) }, read)]
    at += length + 2
    return type + text.slice(at - length - 2, at - 2)
  }
  const values: Resp[] = []
  while (at < text.length) values.push(read())
  return values
}

export function transcriptLine([name = '']: Argv, reply: Resp, events: readonly string[]): string {
  return JSON.stringify([normalize(name, reply), ...events])
}

/** Only RESP3 has events, because there a subscribed connection can also run commands. */
export function engineTranscript(commands: readonly Argv[], isResp3: boolean): string[] {
  const engine = new MemoryEngine()
  return commands.map((argv, index) => {
    if (index % COMMANDS_PER_BATCH === 0) engine.endBatch()
    const result = engine.run(argv)
    const [reply = ''] = parseResp(
      encodeReply(isBlocked(result) ? result.immediateReply : result, isResp3)
    )
    return transcriptLine(argv, reply, isResp3 ? engine.events.splice(0) : [])
  })
}

export function digest(transcript: readonly string[]): string {
  return createHash('sha256').update(transcript.join('\n')).digest('hex').slice(0, 16)
}

function normalize(name: string, reply: Resp): Resp {
  if (typeof reply === 'string') {
    // Redis 7 prints coordinates with 17 decimal places, and Redis 8 in their shortest form.
    const isCoordinate = name.startsWith('geo') && /^.-?\d+\.\d{5}/.test(reply)
    return isCoordinate ? reply.charAt(0) + Number(reply.slice(1)).toFixed(11) : reply
  }
  if (UNORDERED.test(name)) return reply.toSorted()
  const isPendingEntry = name === 'xpending' && /^:/.test(String(reply[3]))
  return reply.map((item, at) => {
    const varies =
      name === 'xinfo' ? VARYING_FIELD.test(String(reply[at - 1])) : isPendingEntry && at === 3
    return varies ? '' : normalize(name, item)
  })
}
