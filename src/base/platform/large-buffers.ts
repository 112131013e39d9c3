/*
 * V8 collects its whole heap, in about 100 ms of CPU time, whenever buffers have grown by about
 * 50 MiB, even if all of them are garbage. A buffer that is freed explicitly does not count, and
 * the next one reuses its memory while that is still in the CPU's cache.
 *
 * The rule of ownership: a buffer belongs to the code that has allocated it, until that code hands
 * it over and keeps no view. Only the owner frees it, and only when nothing else can have a view.
 * If the code around the call does not show that, leave the buffer to the garbage collector. So
 * these are never freed: what a user has passed or received, log entries, and cached rows.
 */

/** For a shorter buffer, neither function would save time. */
export const LARGE_BYTES_MIN = 4 * 1024

/** The caller must overwrite all bytes, which may be those of any freed buffer. */
export function allocateUninitialized(length: number): Uint8Array {
  if (length < LARGE_BYTES_MIN) return new Uint8Array(length)
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer, 0, length)
}

/** Whether `bytes` is large and fills its buffer, which is therefore no shared pool. */
export const canFree = (bytes: Uint8Array): boolean =>
  bytes.length >= LARGE_BYTES_MIN && bytes.length === bytes.buffer.byteLength

/**
 * Frees the memory of `bytes` now if `canFree`, which makes every view of it empty. So the caller
 * must own all views.
 *
 * V8 compiles slightly slower code once any buffer has been detached like this. Loading the Noise
 * library has that effect already.
 */
export function free(bytes: Uint8Array): void {
  if (canFree(bytes)) (bytes.buffer as ArrayBuffer).transfer(0)
}

/** No slab and no transport puts a value, a command or a frame of this size in a shared buffer. */
export const OWN_BUFFER_BYTES_MIN = 16 * 1024

/** Like `free`, for a view with such contents. It also frees the headers around the view. */
export function freeBufferOf(view: Uint8Array): void {
  if (view.length >= OWN_BUFFER_BYTES_MIN) (view.buffer as ArrayBuffer).transfer(0)
}
