/** Objects by group and ID. A group exists only while it has members. */

export class Grouped<T extends { readonly id: string }> {
  readonly #groups = new Map<string, Map<string, T>>()

  groups(): Iterable<string> {
    return this.#groups.keys()
  }

  has(group: string): boolean {
    return this.#groups.has(group)
  }

  members(group: string): IteratorObject<T> {
    return this.#groups.get(group)?.values() ?? [].values()
  }

  add(group: string, member: T): void {
    const members = this.#groups.get(group)
    if (members === undefined) this.#groups.set(group, new Map([[member.id, member]]))
    else members.set(member.id, member)
  }

  remove(group: string, { id }: T): void {
    const members = this.#groups.get(group)
    members?.delete(id)
    if (members?.size === 0) this.#groups.delete(group)
  }
}
