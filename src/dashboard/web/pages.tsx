/** The views and their paths. `*` matches one segment, which the view receives decoded. */
import type { ComponentType } from 'preact'
import { Overview } from './views/overview/overview.tsx'

export type View = ComponentType<{ readonly name: string }>

/** The first match wins. */
export const PAGES: readonly (readonly [pattern: string, view: View])[] = [
  ['/', Overview],

  // Services and tasks

  // Nodes and images

  // Stacks and tables
]
