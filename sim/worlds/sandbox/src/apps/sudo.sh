#!/bin/bash
# A sidecar is root already, and its member may use any file. So only the command matters.
while [[ $1 == -* ]]; do
    case $1 in
        --) shift; break ;;
        -u | -g | -p | --user | --group | -[EHn]u) shift ;;
    esac
    shift
done
if [ $# != 0 ]; then exec env "$@"; fi
