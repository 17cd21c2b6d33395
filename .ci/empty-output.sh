#!/bin/sh
# Stands in for a C compiler and for `ar` in cross.sh. It creates their output files, empty.
for argument; do
    case $argument in
        # The crate `cc` treats a compiler that accepts this flag as Microsoft's.
        '-?') exit 1 ;;
        *.o | *.a) : >>"$argument" ;;
    esac
done
