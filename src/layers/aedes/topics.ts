import { invalid } from '../../base/protocol/errors.ts'

/** The options that make qlobber match as MQTT does. */
export const MQTT_SYNTAX = {
  separator: '/',
  wildcard_one: '+',
  wildcard_some: '#',
  match_empty_levels: true
} as const

/** qlobber throws beyond this limit, so a stored topic with more levels would stop every broker. */
const LEVELS_MAX = 100

export function checkTopic(topic: unknown, separator = '/', levelsMax = LEVELS_MAX): string {
  if (typeof topic !== 'string') throw invalid(`the topic must be a string, not ${typeof topic}`)
  const levels = topic.length < levelsMax ? 0 : topic.split(separator).length
  if (levels <= levelsMax) return topic
  throw invalid(`the topic has ${levels} levels; the maximum is ${levelsMax}`)
}

/** Whether each wildcard fills a whole level, and `#` is last [MQTT-4.7.1]. */
export function isValidFilter(filter: string, levelsMax = LEVELS_MAX): boolean {
  const levels = filter.split('/')
  if (filter === '' || levels.length > levelsMax) return false
  if (levels.at(-1) === '#') levels.pop()
  return levels.every((level) => level === '+' || !/[+#]/.test(level))
}

/** A filter that begins with a wildcard matches no topic that begins with `$` [MQTT-4.7.2-1]. */
export function isHiddenFrom(filter: string, topic: string): boolean {
  return topic.startsWith('$') && /^[+#]/.test(filter)
}
