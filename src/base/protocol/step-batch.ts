import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { operationTypeOf } from './command.ts'
import type { GroupId } from './ids.ts'
import { SYSTEM_GROUP } from './ids.ts'
import type { Result } from './result.ts'
import { RESULT } from './result.ts'

// These codecs are written by hand for speed; see bench/micro/layouts.ts.

export const STEPS_MAX = 256

/** A PREPARE or a RESOLVE for one partition. */
export interface Step {
  readonly group: GroupId
  readonly command: Uint8Array
}

/** Undefined for a step that got no result, for whatever reason. It must then be sent alone. */
export type StepReply = { readonly applied: number; readonly result: Uint8Array } | undefined

/** Layout: count · group, command with its length. */
export function encodeSteps(steps: readonly Step[]): Uint8Array {
  const writer = new ByteWriter(steps.reduce((sum, { command }) => sum + command.length + 8, 4))
  writer.varint(steps.length)
  for (const { group, command } of steps) writer.varint(group).bytes(command)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeSteps(bytes: Uint8Array): readonly Step[] {
  const reader = new ByteReader(bytes)
  const steps = reader.list(STEPS_MAX, () => ({ group: reader.varint(), command: reader.bytes() }))
  reader.end()
  const isStep = ({ group, command }: Step): boolean => {
    const type = operationTypeOf(command)
    return group !== SYSTEM_GROUP && (type === 'prepare' || type === 'resolve')
  }
  if (steps.length === 0 || !steps.every(isStep))
    throw new Malformed('a batch must consist of PREPARE and RESOLVE commands')
  return steps
}

/** Layout: count · applied index or 0 (result with its length). */
export function encodeStepReplies(replies: readonly StepReply[]): Uint8Array {
  const writer = new ByteWriter(32 * replies.length).varint(replies.length)
  for (const reply of replies) {
    writer.varint(reply?.applied ?? 0)
    if (reply !== undefined) writer.bytes(reply.result)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeStepReplies(
  bytes: Uint8Array
): readonly ({ readonly applied: number; readonly result: Result } | undefined)[] {
  const reader = new ByteReader(bytes)
  const replies = reader.list(STEPS_MAX, () => {
    const applied = reader.varint()
    return applied === 0
      ? undefined
      : { applied, result: RESULT.read(new ByteReader(reader.bytes())) }
  })
  reader.end()
  return replies
}
