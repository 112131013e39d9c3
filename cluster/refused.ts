/** An error that is printed for the user without a stack trace. */
export class Refused extends Error {
  override readonly name = 'Refused'
}
