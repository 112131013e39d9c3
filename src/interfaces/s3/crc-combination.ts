/**
 * A polynomial over GF(2), as two 32-bit words because BigInt would be too slow. As in a reflected
 * CRC, the lowest bit is the coefficient of the highest power.
 */
type Polynomial = readonly [high: number, low: number]

const toPolynomial = (bits: bigint): Polynomial => [Number(bits >> 32n), Number(bits & 0xffffffffn)]

/**
 * Computes the CRC of concatenated parts from their CRCs and sizes, without reading their data:
 * crc(A + B) = crc(A) * x^(8 * size of B) + crc(B), modulo the CRC's generator polynomial.
 */
export class CrcCombiner {
  readonly #width: number
  readonly #generator: Polynomial
  /** Element i is x^(8 * 2^i), the factor for a part of 2^i bytes. */
  readonly #powers: Polynomial[] = []

  constructor(width: 32 | 64, reflectedGenerator: bigint) {
    this.#width = width
    this.#generator = toPolynomial(reflectedGenerator)
    let power = toPolynomial(1n << BigInt(width - 1 - 8))
    for (let size = 1; Number.isSafeInteger(size); size *= 2) {
      this.#powers.push(power)
      power = this.#multiply(power, power)
    }
  }

  combine(parts: readonly { readonly digest: Buffer; readonly size: number }[]): Buffer {
    let crc: Polynomial = [0, 0]
    for (const { digest, size } of parts) {
      for (let i = 0, rest = size; rest > 0; i++, rest = Math.floor(rest / 2)) {
        if (rest % 2 === 1) crc = this.#multiply(crc, this.#powers[i] as Polynomial)
      }
      const [high, low] = toPolynomial(BigInt(`0x${digest.toString('hex')}`))
      crc = [crc[0] ^ high, crc[1] ^ low]
    }
    const result = Buffer.alloc(8)
    result.writeInt32BE(crc[0], 0)
    result.writeInt32BE(crc[1], 4)
    return result.subarray(-this.#width / 8)
  }

  /** Multiplies modulo the generator, by Horner's method. */
  #multiply(a: Polynomial, b: Polynomial): Polynomial {
    let high = 0
    let low = 0
    for (let bit = 0; bit < this.#width; bit++) {
      const overflowMask = -(low & 1)
      const termMask = -((bit < 32 ? a[1] >>> bit : a[0] >>> (bit - 32)) & 1)
      low = ((low >>> 1) | (high << 31)) ^ (this.#generator[1] & overflowMask) ^ (b[1] & termMask)
      high = (high >>> 1) ^ (this.#generator[0] & overflowMask) ^ (b[0] & termMask)
    }
    return [high, low]
  }
}
