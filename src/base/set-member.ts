/** Adds `value` to the set or removes it. */
export function setMember<T>(set: Set<T>, value: T, isMember: boolean): void {
  if (isMember) set.add(value)
  else set.delete(value)
}
