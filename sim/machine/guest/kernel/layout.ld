/* Within a 32-bit jump of the program, and where `layout.rs` says. */
ENTRY(_start)
SECTIONS {
  . = 0x60000000;
  .text : { *(.text .text.*) }
  . = ALIGN(4096);
  .rodata : { *(.rodata .rodata.*) }
  . = ALIGN(4096);
  .got : { *(.got) }
  /* A segment that has only zeros would wipe the page that it shared with another. */
  . = ALIGN(4096);
  .data : { *(.data .data.*) }
  .bss : { *(.bss .bss.*) }
  /DISCARD/ : { *(.eh_frame .eh_frame_hdr .gcc_except_table .gcc_except_table.* .note .note.*) }
}
