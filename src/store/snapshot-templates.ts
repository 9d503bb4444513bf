/**
 * Stores each distinct task template only once in a snapshot. A frame of tasks has a list of the
 * `templates` that no earlier frame used, and a task's `spec` is the position of its template among
 * all those listed so far. Requires the `snapshotTemplates` feature.
 */
import { pack } from './message-pack.ts'
import { isRecord } from './plain-value.ts'
import type { TaskSpec } from './specs/spec.ts'
import type { Task } from './tables/tasks.ts'

/** Numbers the templates of one snapshot. */
export class TemplateNumbers {
  /**
   * Templates are compared by their encoding. Replicas differ in which tasks share an object, and
   * must still write the same bytes.
   */
  readonly #byEncoding = new Map<string, number>()
  readonly #byObject = new Map<TaskSpec, number>()

  /** Returns the contents of the next frame of tasks. */
  encode(tasks: readonly Task[]): { templates: readonly TaskSpec[]; items: readonly object[] } {
    const templates: TaskSpec[] = []
    const items = tasks.map((task) => ({ ...task, spec: this.#numberOf(task.spec, templates) }))
    return { templates, items }
  }

  #numberOf(template: TaskSpec, added: TaskSpec[]): number {
    const known = this.#byObject.get(template)
    if (known !== undefined) return known
    const encoding = Buffer.from(pack(template)).toString('latin1')
    const number = this.#byEncoding.get(encoding) ?? this.#byEncoding.size
    if (number === this.#byEncoding.size) added.push(template)
    this.#byEncoding.set(encoding, number)
    this.#byObject.set(template, number)
    return number
  }
}

/** Replaces the template number in a decoded task. The result has not been validated. */
export function withTemplate(item: unknown, templates: readonly unknown[]): unknown {
  if (!isRecord(item) || typeof item['spec'] !== 'number') return item
  return Object.freeze({ ...item, spec: templates[item['spec']] })
}
