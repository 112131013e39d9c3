import { type Message, NO_MESSAGES } from '../../../client/redis/call.ts'
import type { RedisKey } from '../../../client/redis/key-layout.ts'
import type { ByteString } from '../../../client/redis/reply.ts'

/** The event classes that the flag `A` stands for, in the order in which Redis prints them. */
const ALL_CLASSES = 'g$lshzxetd'
const FLAGS = `${ALL_CLASSES}nKEm`

/** Returns the canonical form of `notify-keyspace-events`, or undefined if it is invalid. */
export function parseEventFlags(text: string): string | undefined {
  const flags = text.replaceAll('A', () => ALL_CLASSES)
  if (![...flags].every((flag) => FLAGS.includes(flag))) return undefined
  return [...FLAGS].filter((flag) => flags.includes(flag)).join('')
}

export const formatEventFlags = (flags: string): string => flags.replace(ALL_CLASSES, 'A')

/** The notifications that `flags` requests for one event. */
export function eventMessages(
  flags: string,
  eventClass: string,
  event: string,
  { database, key }: RedisKey
): readonly Message[] {
  if (!flags.includes(eventClass)) return NO_MESSAGES
  const messages: Message[] = []
  if (flags.includes('K')) {
    messages.push({ channel: `__keyspace@${database}__:${key}`, payload: event, isSharded: false })
  }
  if (flags.includes('E')) {
    messages.push({ channel: `__keyevent@${database}__:${event}`, payload: key, isSharded: false })
  }
  return messages
}

/** The key that a notification names. Without `payload`, the key that the channel alone names. */
export function keyOfEvent(
  channel: ByteString,
  payload: ByteString | undefined
): RedisKey | undefined {
  const [prefix = '', kind, database] = /^__key(space|event)@(\d|1[0-5])__:/.exec(channel) ?? []
  const key = kind === 'space' ? channel.slice(prefix.length) : payload
  return kind === undefined || key === undefined ? undefined : { database: Number(database), key }
}
