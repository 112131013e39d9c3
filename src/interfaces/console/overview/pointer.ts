export type PointerAt = { readonly clientX: number; readonly currentTarget: Element }

/** Returns 0 at the left edge of the element and 1 at its right edge. */
export function pointerShare({ clientX, currentTarget }: PointerAt): number {
  const { left, width } = currentTarget.getBoundingClientRect()
  return (clientX - left) / width
}
