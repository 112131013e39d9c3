const QUOTED_LENGTH_MAX = 64

type Code = 'invalid_argument' | 'too_large'

/** An invalid request. The message is sent to the client. */
export class BadRequest extends Error {
  override readonly name = 'BadRequest'
  readonly code: Code
  /** If set, the response does not echo the session token. */
  readonly isBadSessionToken: boolean

  constructor(message: string, code: Code = 'invalid_argument', isBadSessionToken = false) {
    super(message)
    this.code = code
    this.isBadSessionToken = isBadSessionToken
  }
}

export function quote(text: string): string {
  return JSON.stringify(truncate(text))
}

/**
 * Quotes text from a URL or header for an error message. Uses single quotes, because the text may
 * be an ETag, which contains double quotes.
 */
export function quoteValue(text: string): string {
  return `'${quote(text).slice(1, -1).replaceAll('\\"', '"')}'`
}

export function truncate(text: string): string {
  return text.length > QUOTED_LENGTH_MAX ? `${text.slice(0, QUOTED_LENGTH_MAX)}…` : text
}
