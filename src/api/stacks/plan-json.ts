/** The response of `POST /skein/stacks/{name}/plan`. */
import type { PredictionJson } from '../dry-run/prediction-json.ts'

export interface StackPlanJson extends PredictionJson {
  /** Remarks about the file, such as ignored keys and unset variables. */
  readonly Notices: readonly string[]
}
