/**
 * The clients of egress flows. A container of `docker compose run` has a random name and no alias, so it gets the rules
 * of its Compose service's label even without `--widen`, and also after its removal.
 */
import type { FlowEnd } from "./flow.ts"
import { FlowEnds, type Group } from "./flow-ends.ts"

export class EndsWithComposeRuns extends FlowEnds {
  override groupsOf(end: FlowEnd): Group[] {
    return this.composeRunService(end) ? this.rolesOf(end) : super.groupsOf(end)
  }

  override isRemoved(end: FlowEnd): boolean {
    return !this.composeRunService(end) && super.isRemoved(end)
  }
}
