const RECOVERY_MS_MIN = 15_000
const RECOVERY_MS_MAX = 480_000
/** A fault that returns within this time after the recovery is a relapse. */
const RELAPSE_MS = 600_000

/**
 * Makes a fault count until it has been absent for a while. That time doubles with each relapse, so
 * that a fault which appears only under a leader's load causes ever fewer transfers of leadership.
 */
export class Probation {
  isActive = false
  #recoveryMs = RECOVERY_MS_MIN
  #recoveredAt = Number.NEGATIVE_INFINITY

  update(hasFault: boolean, now: number): void {
    if (!hasFault) {
      if (now >= this.#recoveredAt) this.isActive = false
      return
    }
    if (!this.isActive) {
      const isRelapse = now - this.#recoveredAt < RELAPSE_MS
      const doubledMs = Math.min(RECOVERY_MS_MAX, 2 * this.#recoveryMs)
      this.#recoveryMs = isRelapse ? doubledMs : RECOVERY_MS_MIN
    }
    this.isActive = true
    this.#recoveredAt = now + this.#recoveryMs
  }
}
