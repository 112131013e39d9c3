import { quote } from '../http/bad-request.ts'
import { S3Error } from './errors.ts'

/** The fields that need no condition. A checksum can only make the upload fail. */
const EXEMPT = /^(policy|awsaccesskeyid|(x-amz-)?signature|x-ignore-.*|x-amz-checksum-.*)$/
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/

/** The allowed sizes of the file in bytes, both inclusive. */
export interface SizeRange {
  readonly min: number
  readonly max: number
}

interface FieldCondition {
  readonly kind: 'eq' | 'starts-with'
  readonly field: string
  readonly value: string
}

type Condition = FieldCondition | ({ readonly kind: 'size' } & SizeRange)

/**
 * Checks the fields of a form against its policy, which is JSON in base64. Each field needs a
 * condition, so that the holder of a form can add nothing to it. Throws S3Error.
 */
export function checkPolicy(
  policy: string,
  fields: ReadonlyMap<string, string>,
  now: number
): SizeRange {
  const { expiration, conditions } = parsePolicy(policy)
  if (now > Date.parse(expiration)) denied(`it expired at ${expiration}`)
  const covered = new Set<string>()
  let [min, max] = [0, Number.POSITIVE_INFINITY]
  for (const condition of conditions) {
    if (condition.kind === 'size') {
      min = Math.max(min, condition.min)
      max = Math.min(max, condition.max)
    } else {
      checkField(condition, fields.get(condition.field) ?? '')
      covered.add(condition.field)
    }
  }
  const extra = [...fields.keys()].find((name) => !covered.has(name) && !EXEMPT.test(name))
  if (extra !== undefined) denied(`it has no condition for the field ${quote(extra)}`)
  return { min, max }
}

function checkField({ kind, field, value }: FieldCondition, actual: string): void {
  // Browsers use the last type of a list, so each must meet the condition.
  const items = field === 'content-type' ? actual.split(/, */) : [actual]
  if (kind === 'eq' ? actual === value : items.every((item) => item.startsWith(value))) return
  const rule = `${kind === 'eq' ? 'be' : 'begin with'} ${quote(value)}`
  denied(`the field ${quote(field)} must ${rule}, but is ${quote(actual)}`)
}

function parsePolicy(policy: string) {
  let document: { readonly expiration?: unknown; readonly conditions?: unknown } | null
  try {
    // Beyond JSON, a policy may escape the dollar sign.
    const text = Buffer.from(policy, 'base64').toString()
    document = JSON.parse(text.replace(/\\./g, (pair) => (pair === '\\$' ? '$' : pair)))
  } catch {
    invalid('it must be JSON in base64')
  }
  const { expiration, conditions } = document ?? {}
  if (
    typeof expiration !== 'string' ||
    !TIME.test(expiration) ||
    Number.isNaN(Date.parse(expiration))
  ) {
    invalid('"expiration" must be a time such as 2030-01-31T12:00:00Z')
  }
  if (!Array.isArray(conditions)) invalid('"conditions" must be an array')
  return { expiration, conditions: conditions.flatMap(parseCondition) }
}

function parseCondition(condition: unknown): Condition[] {
  if (Array.isArray(condition)) return [parseComparison(condition)]
  const pairs = typeof condition === 'object' ? Object.entries(condition ?? {}) : []
  if (pairs.length === 0) unknownCondition(condition)
  return pairs.map(([name, value]) => parseComparison(['eq', `$${name}`, value]))
}

function parseComparison(condition: readonly unknown[]): Condition {
  const isText = (item: unknown) => typeof item === 'string' || typeof item === 'number'
  if (condition.length !== 3 || !condition.every(isText)) unknownCondition(condition)
  const [operator, first, second] = condition.map(String) as [string, string, string]
  const kind = operator.toLowerCase()
  if (kind === 'content-length-range' && /^\d+$/.test(first) && /^\d+$/.test(second)) {
    return { kind: 'size', min: Number(first), max: Number(second) }
  }
  if ((kind === 'eq' || kind === 'starts-with') && first.startsWith('$')) {
    return { kind, field: first.slice(1).toLowerCase(), value: second }
  }
  unknownCondition(condition)
}

function unknownCondition(condition: unknown): never {
  invalid(`${quote(JSON.stringify(condition))} is not a condition`)
}

function invalid(reason: string): never {
  throw new S3Error('InvalidPolicyDocument', `the policy of the form is invalid: ${reason}`)
}

function denied(reason: string): never {
  throw new S3Error('AccessDenied', `the policy of the form forbids this upload: ${reason}`)
}
