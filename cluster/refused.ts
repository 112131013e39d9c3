/** An error that is printed for the user without a stack trace. */
export class UserError extends Error {
  override readonly name = 'Refused'
}
