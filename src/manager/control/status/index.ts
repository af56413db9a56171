/** Collects the facts for `essaim status` from the store. `src/shared/problems` decides what is wrong. */
export {}
