import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { operationTypeOf } from './command.ts'
import { SYSTEM_GROUP } from './ids.ts'
import { bytes, list, type ValueOf, varint } from './layout/layout.ts'
import { struct } from './layout/struct.ts'
import { RESULT, type Result } from './result.ts'

export const STEPS_MAX = 256

/** A PREPARE or a RESOLVE for one partition. */
export type Step = ValueOf<typeof STEP>
const STEP = struct({ group: varint, command: bytes() })
const STEPS = list(STEPS_MAX, STEP)

export const encodeSteps = STEPS.encode

/** Throws Malformed. */
export function decodeSteps(body: Uint8Array): readonly Step[] {
  const steps = STEPS.decode(body)
  if (steps.length === 0 || !steps.every(isStep))
    throw new Malformed('a batch must consist of PREPARE and RESOLVE commands')
  return steps
}

function isStep({ group, command }: Step): boolean {
  const type = operationTypeOf(command)
  return group !== SYSTEM_GROUP && (type === 'prepare' || type === 'resolve')
}

/** Undefined for a step that got no result, for whatever reason. It must then be sent alone. */
export type StepReply = { readonly applied: number; readonly result: Uint8Array } | undefined

/**
 * Layout: count · applied index or 0 (result with its length). It is written by hand for speed; see
 * bench/micro/layouts.ts.
 */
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
  body: Uint8Array
): readonly ({ readonly applied: number; readonly result: Result } | undefined)[] {
  const reader = new ByteReader(body)
  const replies = reader.list(STEPS_MAX, () => {
    const applied = reader.varint()
    return applied === 0
      ? undefined
      : { applied, result: RESULT.read(new ByteReader(reader.bytes())) }
  })
  reader.end()
  return replies
}
