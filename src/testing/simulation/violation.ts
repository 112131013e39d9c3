/** Thrown when the simulation detects a broken safety or liveness property. */
export class Violation extends Error {
  override readonly name = 'Violation'
}
