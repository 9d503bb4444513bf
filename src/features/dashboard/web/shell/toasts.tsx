/** Reports the outcome of actions. The messages outlive the view, which an action may remove. */
import type { JSX } from 'preact'
import { Icon } from '../components/icon.tsx'
import { Observable, useObservable } from '../observable.ts'
import type { Tone } from '../swarm/states.ts'

const SHOWN_MS = 6_000

interface Toast {
  readonly id: number
  readonly tone: Tone
  readonly title: string
  readonly notes: readonly string[]
}

export class Toasts {
  readonly shown = new Observable<readonly Toast[]>([])
  #nextId = 0

  add(title: string, notes: readonly string[] = [], tone: Tone = 'good'): void {
    const toast = { id: this.#nextId++, tone, title, notes }
    this.shown.set([...this.shown.value, toast])
    if (notes.length === 0) setTimeout(() => this.dismiss(toast), SHOWN_MS)
  }

  dismiss(toast: Toast): void {
    this.shown.set(this.shown.value.filter((other) => other !== toast))
  }
}

export function ToastList({ toasts }: { readonly toasts: Toasts }): JSX.Element {
  return (
    <div class="toasts" role="status">
      {useObservable(toasts.shown).map((toast) => (
        <div class={`toast card ${toast.tone}`} key={toast.id}>
          <Icon name={toast.tone} />
          <div>
            <strong>{toast.title}</strong>
            {toast.notes.map((note) => (
              <p>{note}</p>
            ))}
          </div>
          <button
            type="button"
            class="plain"
            aria-label="Dismiss"
            onClick={() => toasts.dismiss(toast)}
          >
            <Icon name="close" />
          </button>
        </div>
      ))}
    </div>
  )
}
