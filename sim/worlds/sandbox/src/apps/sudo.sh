#!/bin/bash
# A sidecar is root already, and its member may use any file. So only the command matters.
while [[ $1 == -* ]]; do
    case $1 in
        --) shift; break ;;
        --user | --group | -[ugp] | -[!-]*[ug]) shift ;;
    esac
    shift
done
if [ $# != 0 ]; then exec env "$@"; fi
