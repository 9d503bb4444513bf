/** A value outside the component tree, and a hook that renders a component when it changes. */
import { useLayoutEffect, useReducer, useRef } from 'preact/hooks'

export class Observable<T> {
  #value: T
  readonly #listeners = new Set<() => void>()

  constructor(value: T) {
    this.#value = value
  }

  get value(): T {
    return this.#value
  }

  set(value: T): void {
    this.#value = value
    for (const listener of this.#listeners) listener()
  }

  /** Returns a function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }
}

/** Returns a part of the value, and renders again only when the identity of that part changes. */
export function useSelection<T, S>(source: Observable<T>, select: (value: T) => S): S {
  const [, rerender] = useReducer<number, void>((count) => count + 1, 0)
  const selected = select(source.value)
  const latest = useRef({ select, selected })
  latest.current = { select, selected }
  useLayoutEffect(() => {
    const check = (): void => {
      if (!Object.is(latest.current.select(source.value), latest.current.selected)) rerender()
    }
    check()
    return source.subscribe(check)
  }, [source])
  return selected
}

export function useObservable<T>(source: Observable<T>): T {
  return useSelection(source, (value) => value)
}
