/** The views and their paths. `*` matches one segment, which the view receives decoded. */
import type { ComponentType } from 'preact'
import { Overview } from './views/overview/overview.tsx'
import { ServiceList } from './views/service/service-list.tsx'
import { ServiceView } from './views/service/service-view.tsx'
import { TaskView } from './views/task/task-view.tsx'

export type View = ComponentType<{ readonly name: string }>

/** The first match wins. */
export const PAGES: readonly (readonly [pattern: string, view: View])[] = [
  ['/', Overview],

  // Services and tasks
  ['/services', ServiceList],
  ['/services/*', ServiceView],
  ['/tasks/*', TaskView],

  // Nodes and images

  // Stacks and tables
]
