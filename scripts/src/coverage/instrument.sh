#!/usr/bin/env bash
# Cargo's wrapper of rustc for `coverage`. The simulator is instrumented too, because the server's
# generic and inlined functions are compiled there.
set -euo pipefail
case " $* " in
    *" --crate-name detcd "* | *" --crate-name detcd_wire "* | *" --crate-name detsim "*)
        exec "$@" -C instrument-coverage
        ;;
    *) exec "$@" ;;
esac
