# Moves the developer of `hush` to the other team, and then causes an event in each team.
set -eu

"$PROGRAM" grant add developer developer --team other
"$PROGRAM" grant rm developer --team hush
"$PROGRAM" flag set hush checkout --env staging --on 100% --why after-the-move
"$PROGRAM" hold set apple --env staging --why that-is-all
